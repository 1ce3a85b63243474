package vip

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/hostaddr"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// A machine holds the kernel resources of one call of Hold.
type machine struct {
	addresses   []netip.Addr
	wanted      []netip.Prefix // the addresses with the prefixes that the caller gave
	fixedDevice string         // the device that they must be on; if empty, the one in their subnet
	gate        *gate
	route       *netlink.Conn
	sockets     *netlink.Conn // for ending connections; nil if the kernel cannot list them
	packets     *os.File      // for announcements
	closers     []io.Closer

	mu     sync.Mutex // the health check and a term run at the same time
	placed placement
}

// openMachine checks that this process can hold the addresses, and removes what a killed one has left.
func openMachine(name string, o Options) (_ *machine, err error) {
	m := &machine{wanted: o.Addresses, fixedDevice: o.Device}
	defer func() {
		if err != nil {
			m.close()
		}
	}()
	for _, p := range o.Addresses {
		m.addresses = append(m.addresses, p.Addr())
	}
	if err := m.dial(name, o.TTL); err != nil {
		return nil, kernelError(err)
	}
	if err := m.reserve(name); err != nil {
		return nil, err
	}
	if err := m.removeLeftovers(); err != nil {
		return nil, err
	}
	err = m.updatePlacement()
	networkNotReady := errors.Is(err, ErrDevice) || errors.Is(err, errNoIPv6)
	waits := o.WaitForDevice && networkNotReady
	if err != nil && !waits {
		return nil, err
	}
	if !o.WaitForDevice {
		m.fixedDevice = m.placed.device
	}
	m.gate.device = cmp.Or(m.placed.device, loopback)
	if err := m.gate.probeSupport(); err != nil {
		return nil, kernelError(err)
	}
	return m, nil
}

func (m *machine) close() {
	for _, c := range m.closers {
		c.Close()
	}
}

func (m *machine) dial(name string, ttl time.Duration) (err error) {
	m.gate = &gate{table: tableName(name), addresses: m.addresses, mark: rand.Uint32()>>1 | 1}
	m.gate.span = span(min(max(ttl, recipes.MinLockTTL), hostaddr.VirtualLifetime))
	if m.packets, err = m.dialPackets(0); err != nil {
		return err
	}
	frames, err := m.dialPackets(m.gate.mark)
	if err != nil {
		return err
	}
	m.gate.send = func(family byte, frame []byte) {
		sendFrame(frames, loopbackIndex, [8]byte{}, carriers[family].protocol, frame)
	}
	if m.route, err = m.dialNetlink(unix.NETLINK_ROUTE); err != nil {
		return err
	}
	if m.gate.conn, err = m.dialNetlink(unix.NETLINK_NETFILTER); err != nil {
		return err
	}
	if m.gate.lookups, err = m.dialUnpolled(unix.AF_NETLINK, unix.NETLINK_NETFILTER); err != nil {
		return err
	}
	m.sockets, _ = m.dialNetlink(unix.NETLINK_SOCK_DIAG) // resetOwnConnections says if it is missing
	return m.gate.conn.SetWriteBuffer(1 << 20)           // the whole gate is one transaction
}

// dialPackets opens a packet socket that receives nothing, and whose frames have that mark.
func (m *machine) dialPackets(mark uint32) (*os.File, error) {
	socket, err := m.dialUnpolled(unix.AF_PACKET, 0)
	if err != nil {
		return nil, fmt.Errorf("open a packet socket: %w", err)
	}
	return socket, os.NewSyscallError("mark a packet socket", unix.SetsockoptInt(int(socket.Fd()), unix.SOL_SOCKET, unix.SO_MARK, int(mark)))
}

// dialUnpolled opens a socket that Go does not poll. Each use of a polled socket wakes another thread. On a busy
// machine that can cost this thread its processor for longer than a ticket lives.
func (m *machine) dialUnpolled(domain, protocol int) (*os.File, error) {
	fd, err := unix.Socket(domain, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, protocol)
	if err != nil {
		return nil, err
	}
	socket := os.NewFile(uintptr(fd), "socket")
	m.closers = append(m.closers, socket)
	return socket, nil
}

func (m *machine) dialNetlink(family int) (*netlink.Conn, error) {
	c, err := netlink.Dial(family, nil)
	if err == nil {
		m.closers = append(m.closers, c)
	}
	return c, err
}

// reserve excludes other calls on this machine from the table and the addresses. Like those, an abstract socket belongs
// to the network namespace, and it is released when its process exits.
func (m *machine) reserve(name string) error {
	bind := func(id, what string) error {
		c, err := net.ListenPacket("unixgram", "@"+id)
		// A child of this process keeps the socket of an earlier call open between its fork and its exec.
		for pause := time.Millisecond; errors.Is(err, unix.EADDRINUSE) && pause < time.Second/2; pause *= 2 {
			time.Sleep(pause)
			c, err = net.ListenPacket("unixgram", "@"+id)
		}
		if errors.Is(err, unix.EADDRINUSE) {
			return problem.Refuse(ErrInUse, "vip-in-use", what+" is in use on this machine", "another process has it, or waits for it",
				"stop that process; this shows it: ss -xap | grep "+id)
		} else if err != nil {
			return kernelError(err)
		}
		m.closers = append(m.closers, c)
		return nil
	}
	err := bind(m.gate.table, fmt.Sprintf("the virtual IP %q", name))
	for _, a := range m.addresses {
		if err == nil {
			err = bind("quorate-address-"+a.String(), a.String())
		}
	}
	return err
}

// removeLeftovers removes the addresses of an earlier process, which may have had others, and then its gate.
func (m *machine) removeLeftovers() error {
	former, err := m.gate.guardedAddresses()
	if err != nil {
		return kernelError(err)
	}
	if err := m.removeAddresses(append(former, m.addresses...)); err != nil {
		return kernelError(err)
	}
	if len(former) > 0 {
		_ = m.resetOwnConnections(former) // the end of a term warns of a kernel that cannot
	}
	return kernelError(m.gate.remove())
}

// kernelError explains a refusal of the kernel at the start.
func kernelError(err error) error {
	switch {
	case err == nil, errors.Is(err, errUnstableList): // the next start may succeed
		return err
	case errors.Is(err, os.ErrPermission):
		return problem.Refuse(errors.Join(ErrUnsupported, err), "vip-unsupported", "this process may not hold a virtual IP",
			"it lacks the capability CAP_NET_ADMIN or CAP_NET_RAW ("+err.Error()+")",
			"run it as root, or give its unit AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW; a container needs --cap-add NET_ADMIN --cap-add NET_RAW")
	}
	return problem.Refuse(errors.Join(ErrUnsupported, err), "vip-unsupported", "this kernel cannot expire an address at a deadline", err.Error(),
		"use Linux 5.16 or later with CONFIG_NF_TABLES_NETDEV, CONFIG_NF_TABLES_INET, "+
			"CONFIG_NF_TABLES_ARP and CONFIG_NETFILTER_EGRESS; a unit's RestrictAddressFamilies= must allow AF_NETLINK and AF_PACKET")
}
