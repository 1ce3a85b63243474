package host

import (
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
)

// A plan is the network of a run: a switch in a namespace of its own, and one
// namespace a host, which stays while the host is off.
type plan struct {
	id    string // of the run; whoever clears the run finds the namespaces by it
	hosts int
}

func (p plan) hub() string           { return p.id + "-hub" }
func (p plan) space(i int) string    { return fmt.Sprintf("%s-%d", p.id, i+1) }
func (p plan) addr(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 97, 0, byte(i + 1)}) }

// script makes the network.
func (p plan) script() string {
	var s strings.Builder
	say := func(format string, args ...any) { fmt.Fprintf(&s, format+"\n", args...) }
	say("ip netns add %s", p.hub())
	say("ip -n %s link add switch type bridge", p.hub())
	say("ip -n %s link set switch up", p.hub())
	for i := range p.hosts {
		say("ip netns add %s", p.space(i))
		say("ip -n %s link add port%d type veth peer name eth0 netns %s", p.hub(), i+1, p.space(i))
		say("ip -n %s link set port%d master switch up", p.hub(), i+1)
		say("ip -n %s link set lo up", p.space(i))
		say("ip -n %s addr add %s/24 dev eth0", p.space(i), p.addr(i))
		say("ip -n %s link set eth0 up", p.space(i))
	}
	return s.String()
}

func (p plan) build() error {
	if out, err := exec.Command("sh", "-ec", p.script()).CombinedOutput(); err != nil {
		return fmt.Errorf("make the network of the hosts: %w: %s", err, out)
	}
	return nil
}

// AddAddress gives the host's device a further address, such as 10.96.0.1/24.
func (h *Host) AddAddress(prefix string) error {
	if out, err := exec.Command("ip", "-n", h.id, "addr", "add", prefix, "dev", "eth0").CombinedOutput(); err != nil {
		return fmt.Errorf("give %s the address %s: %w: %s", h.Name, prefix, err, out)
	}
	return nil
}

// Forward makes the host's switch port forward its packets, or drop them. Its link stays up.
func (h *Host) Forward(on bool) error {
	args := []string{"-n", plan{id: h.site.Name()}.hub(), "link", "set", fmt.Sprint("port", h.Addr.As4()[3]), "nomaster"}
	if on {
		args = append(args[:len(args)-1], "master", "switch")
	}
	if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("change the switch port of %s: %w: %s", h.Name, err, out)
	}
	return nil
}
