package node

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
)

// ownAddress is the address that this node advertises. It is found at the start. If the machine gets
// another address later, by DHCP for example, the node restarts in-process (see renew). A node with
// data also starts while the network is down and no address can be found. It then advertises the
// address that it had when its cluster formed. After Start has returned, the state loop owns the
// fields mine and unplugged.
type ownAddress struct {
	find      bootstrap.OwnAddr
	mine      netip.Addr              // the advertised address; not valid for a single node
	any       bool                    // the node is paired and has no address setting, so any address may be used
	followed  bool                    // a renewal has changed the field mine since Start
	unplugged bool                    // no address could be found at the start
	next      netip.Addr              // the new address that the last check found; not valid if there is none
	problem   atomic.Pointer[Problem] // nil if the address has no problem
}

// ownAddr returns the address at which the others reach this node.
func (n *Node) ownAddr(o bootstrap.OwnAddr) (netip.Addr, error) {
	was := n.address.mine // this address is set only in a renewal, not at the first start
	n.address.forget()
	if o.Unlisted && len(o.Near) == 0 { // the machine may get a second network later
		for _, p := range n.state.Peers {
			if !p.RPC.Addr().IsLoopback() {
				o.Near = append(o.Near, p.RPC)
			}
		}
	}
	n.address.find, n.address.any = o, n.setup().paired
	addr, err := n.address.now()
	n.address.mine = addr
	n.address.followed = n.address.followed || was.IsValid() && addr != was
	var p *Error
	if err == nil || !errors.As(err, &p) || errors.Is(err, bootstrap.ErrJoin) || o.Check() != nil {
		return addr, err
	}
	if !was.IsValid() && (n.state.Member || n.state.Started) {
		was = lastAddr(n.state)
	}
	if !was.IsValid() && n.address.any { // the program's pairing page must work without a network
		was = netip.MustParseAddr(loopback)
	}
	if !was.IsValid() {
		return addr, err
	}
	n.address.mine, n.address.unplugged = was, true
	n.address.problem.Store(&p.Problem)
	return n.address.mine, nil
}

// lastAddr returns the node's last known address.
func lastAddr(s bootstrap.State) netip.Addr {
	if u, err := url.Parse(s.Born); err == nil && s.Born != "" {
		if a, err := netip.ParseAddr(u.Hostname()); err == nil {
			return a
		}
	}
	if s.Pledge != nil {
		f, _ := s.Pledge.Founder(s.ID)
		return f.Gossip.Addr()
	}
	return netip.Addr{}
}

// now returns the address that the machine would advertise now.
func (a *ownAddress) now() (netip.Addr, error) {
	addr, _, err := a.find.Find()
	if err == nil || !a.any {
		return addr, err
	}
	addrs, _ := net.InterfaceAddrs()
	for _, x := range addrs {
		if n, ok := x.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			addr, _ = netip.AddrFromSlice(n.IP)
			return addr.Unmap(), nil
		}
	}
	return addr, err
}

func (a *ownAddress) forget() {
	a.mine, a.next, a.unplugged = netip.Addr{}, netip.Addr{}, false
	a.problem.Store(nil)
}

// followAddress restarts the node in-process if its machine has a new address. The process keeps
// its locks if the node reaches the other nodes again within the TTL.
func (n *Node) followAddress() {
	if !n.address.look() {
		return
	}
	old := n.setup()
	n.renewLater(renewal{why: "this machine's address is " + n.address.next.String() + " now", check: func() error {
		if n.setup() != old {
			return errRenewed
		}
		return nil
	}}, nil)
}

// errRenewed cancels a renewal because another renewal has already done its work.
var errRenewed = errors.New("the node has restarted in the meantime")

// look checks whether the advertised address is still right. It returns true if the machine has a
// new address that the previous check had not seen.
//
// The address chosen at the start stays right as long as the machine has it. A fallback address is
// right only until there is a better one. An example is the address of a container bridge, chosen
// while the cable was unplugged.
func (a *ownAddress) look() (moved bool) {
	if !a.mine.IsValid() {
		return false
	}
	addr, err := a.now()
	switch {
	case err != nil: // there is no network
	case addr == a.mine || !a.any && !a.followed && a.stays():
		a.unplugged, a.next = false, netip.Addr{}
		a.problem.Store(nil)
	default:
		why := "the address changed while this node ran"
		if a.unplugged {
			why = "the machine had no address when this node started"
		}
		a.problem.Store(&Problem{Code: "advertise", What: fmt.Sprintf("this machine's address is %s, but it advertises %s to the others", addr, a.mine),
			Why: why, Do: "wait a moment: the node announces the new address automatically"})
		moved, a.next = addr != a.next, addr
	}
	return moved
}

// stays reports whether the machine still has the advertised address, although it would now choose
// a different one.
func (a *ownAddress) stays() bool {
	addrs, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(addrs, func(x net.Addr) bool {
		n, ok := x.(*net.IPNet)
		return ok && n.IP.Equal(a.mine.AsSlice())
	})
}

// spelled returns the peer URL that the member m can publish. If etcd's list still has that URL
// for another member, spelled returns the same URL in a different spelling.
func spelled(m *embed.Member, url string) string {
	self := m.Status().ID
	if slices.ContainsFunc(m.Members(), func(x embed.MemberInfo) bool { return x.ID != self && slices.Contains(x.PeerURLs, url) }) {
		return rules.Respell(url)
	}
	return url
}

const loopback = "127.0.0.1"

func peerURL(port int) string {
	return "https://" + net.JoinHostPort(loopback, strconv.Itoa(port))
}

// listenAddr returns the address to listen on: the configured one; else loopback, if the whole
// cluster is on loopback; else all addresses.
func listenAddr(configured string, seeds []netip.AddrPort) netip.Addr {
	if a, err := netip.ParseAddr(configured); err == nil {
		return a.Unmap()
	}
	if len(seeds) > 0 && seeds[0].Addr().IsLoopback() {
		return seeds[0].Addr()
	}
	if l, err := net.Listen("tcp6", "[::]:0"); err == nil {
		l.Close()
		return netip.IPv6Unspecified()
	}
	return netip.IPv4Unspecified() // a machine without IPv6
}
