package lan

import (
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// A Namespace is a network namespace that lives as long as one thread, so a crashed test leaves nothing behind.
type Namespace struct {
	thread int
	do     chan func()
}

// Do calls f in the namespace. Sockets that f opens, and processes that it starts, stay there. Goroutines that
// it starts run outside.
func (n *Namespace) Do(f func()) {
	done := make(chan struct{})
	n.do <- func() { f(); close(done) }
	<-done
}

// IP runs these commands of the program ip, and returns what they print.
func (n *Namespace) IP(commands ...string) (printed string, err error) {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	var out []byte
	n.Do(func() { out, err = cmd.CombinedOutput() })
	if err != nil {
		err = fmt.Errorf("ip %q: %w: %s", commands, err, out)
	}
	return string(out), err
}

// A LAN has machines and a client on one switch. Machine i has 10.98.0.i+1/24 and fd98::i+1/64 on lan0.
// No real device has that name, so code that misses its namespace fails, and leaves the host alone.
type LAN struct {
	Machines []*Namespace
	hub      *Namespace
	client   *Namespace // its lan1 is on a second switch, to which a cut moves a machine
	all      []*Namespace
}

const clientMAC, clientIPv4, clientIPv6 = "02:00:00:00:00:c8", "10.98.0.200", "fd98::200"

// New returns a LAN of n machines. The caller closes it.
func New(n int) (_ *LAN, err error) {
	l := &LAN{}
	defer func() {
		if err != nil {
			l.Close()
		}
	}()
	for range n + 2 {
		if err := l.addNamespace(); err != nil {
			return nil, fmt.Errorf("network namespaces need root: %w", err)
		}
	}
	l.Machines = l.all[:n]
	l.hub = l.all[n]
	l.client = l.all[n+1]
	ip := func(in *Namespace, commands ...string) {
		if err == nil {
			_, err = in.IP(commands...)
		}
	}
	ip(l.hub, "link add switch up type bridge", "link add island up type bridge")
	ip(l.hub, vethCommand("client", "switch", l.client, "lan0", clientMAC), vethCommand("witness", "island", l.client, "lan1", clientMAC))
	ip(l.client, "link set lan0 up", "link set lan1 up", "address add "+clientIPv4+"/24 dev lan0", "address add "+clientIPv6+"/64 dev lan0 nodad")
	for i, m := range l.Machines {
		if err == nil {
			err = l.Plug(i, 0)
		}
		ip(m, "link set lo up", fmt.Sprintf("address add 10.98.0.%d/24 dev lan0", i+1), fmt.Sprintf("address add fd98::%d/64 dev lan0 nodad", i+1),
			"neighbour add "+clientIPv4+" dev lan0 lladdr "+clientMAC, "neighbour add "+clientIPv6+" dev lan0 lladdr "+clientMAC)
	}
	return l, err
}

func (l *LAN) addNamespace() error {
	n, made := &Namespace{do: make(chan func())}, make(chan error)
	l.all = append(l.all, n)
	go func() {
		runtime.LockOSThread() // never unlocked, so no other goroutine runs in the namespace
		n.thread = unix.Gettid()
		made <- unix.Unshare(unix.CLONE_NEWNET)
		for f := range n.do {
			f()
		}
	}()
	return <-made
}

func vethCommand(port, bridge string, to *Namespace, device, mac string) string {
	return fmt.Sprintf("link add %s up master %s type veth peer name %s address %s netns %d", port, bridge, device, mac, to.thread)
}

// Plug gives a machine the device lan<card> on the switch. The last byte of its MAC address is the machine's number.
func (l *LAN) Plug(machine, card int) error {
	device := fmt.Sprint("lan", card)
	_, err := l.hub.IP(vethCommand(port(machine, card), "switch", l.Machines[machine], device, fmt.Sprintf("02:00:00:01:%02x:%02x", card, machine)))
	_, up := l.Machines[machine].IP("link set " + device + " up")
	return errors.Join(err, up)
}

func port(machine, card int) string { return fmt.Sprintf("port%d-%d", machine, card) }

// Cut takes a machine off the switch, or puts it back. Its link stays up, and a Watch still hears it.
func (l *LAN) Cut(machine int, cut bool) error {
	bridge := "switch"
	if cut {
		bridge = "island"
	}
	_, err := l.hub.IP("link set " + port(machine, 0) + " master " + bridge)
	return err
}

// Link sets the link of a machine's lan0 up or down.
func (l *LAN) Link(machine int, up bool) error {
	state := "down"
	if up {
		state = "up"
	}
	_, err := l.hub.IP("link set " + port(machine, 0) + " " + state)
	return err
}

// Close releases the namespaces. They vanish once their processes have exited and their sockets are closed.
func (l *LAN) Close() {
	for _, n := range l.all {
		close(n.do)
	}
}
