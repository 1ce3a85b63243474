// Package address finds the address that a node advertises, and notices when the machine gets another one.
package address

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/hostaddr"
	"github.com/quorate/quorate/internal/problem"
)

// Own is the address that this node advertises. It is found at the start. If the machine gets
// another address later, by DHCP for example, the node restarts in-process. A node with
// data also starts while the network is down and no address can be found. It then advertises the
// address that it had when its cluster formed. After Start has returned, the state loop owns the
// fields mine and unplugged.
type Own struct {
	find      bootstrap.OwnAddr
	mine      netip.Addr                      // the advertised address; not valid for a single node
	any       bool                            // the node is paired and has no address setting, so any address may be used
	followed  bool                            // a restart has changed the field mine since Start
	unplugged bool                            // no address could be found at the start
	next      netip.Addr                      // the new address that the last check found; not valid if there is none
	problem   atomic.Pointer[problem.Problem] // nil if the address has no problem
}

// Choose returns the address at which the others reach the node that has this state.
func (a *Own) Choose(o bootstrap.OwnAddr, state bootstrap.State, isPaired bool) (netip.Addr, error) {
	was := a.mine // this address is set only in a restart, not at the first start
	a.Forget()
	if o.Unlisted && len(o.Near) == 0 { // the machine may get a second network later
		for _, p := range state.Peers {
			if !p.RPC.Addr().IsLoopback() {
				o.Near = append(o.Near, p.RPC)
			}
		}
	}
	a.find, a.any = o, isPaired
	addr, err := a.now()
	a.mine = addr
	a.followed = a.followed || was.IsValid() && addr != was
	var p *problem.Error
	if err == nil || !errors.As(err, &p) || errors.Is(err, bootstrap.ErrJoin) || o.Check() != nil {
		return addr, err
	}
	if !was.IsValid() && (state.Member || state.Started) {
		was = lastAddr(state)
	}
	if !was.IsValid() && a.any { // the program's pairing page must work without a network
		was = netip.MustParseAddr(Loopback)
	}
	if !was.IsValid() {
		return addr, err
	}
	a.mine, a.unplugged = was, true
	a.problem.Store(&p.Problem)
	return a.mine, nil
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
func (a *Own) now() (netip.Addr, error) {
	addr, _, err := a.find.Find()
	if err == nil || !a.any {
		return addr, err
	}
	addrs, _ := hostaddr.Own()
	if i := slices.IndexFunc(addrs, netip.Addr.IsGlobalUnicast); i >= 0 {
		return addrs[i], nil
	}
	return addr, err
}

// Forget is for a node that advertises no address any more.
func (a *Own) Forget() {
	a.mine, a.next, a.unplugged = netip.Addr{}, netip.Addr{}, false
	a.problem.Store(nil)
}

// Moved checks whether the advertised address is still right. It returns true if the machine has a
// new address that the previous check had not seen.
//
// The address chosen at the start stays right as long as the machine has it. A fallback address is
// right only until there is a better one. An example is the address of a container bridge, chosen
// while the cable was unplugged.
func (a *Own) Moved() (moved bool) {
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
		a.problem.Store(&problem.Problem{Code: "advertise", What: fmt.Sprintf("this machine's address is %s, but it advertises %s to the others", addr, a.mine),
			Why: why, Do: "wait a moment: the node announces the new address automatically"})
		moved, a.next = addr != a.next, addr
	}
	return moved
}

// stays reports whether the machine still has the advertised address, although it would now choose
// a different one.
func (a *Own) stays() bool {
	addrs, err := hostaddr.Own()
	return err != nil || slices.Contains(addrs, a.mine)
}

// Loopback is the address of a single node.
const Loopback = "127.0.0.1"

// PeerURL returns the raft URL of a single node.
func PeerURL(port int) string {
	return "https://" + net.JoinHostPort(Loopback, strconv.Itoa(port))
}

// Listen returns the address to listen on: the configured one; else loopback, if the whole
// cluster is on loopback; else all addresses.
func Listen(configured string, seeds []netip.AddrPort) netip.Addr {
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

// Next returns the new address that Moved has found.
func (a *Own) Next() netip.Addr { return a.next }

// Problem returns what is wrong with the address, or nil. Any goroutine may call it.
func (a *Own) Problem() *problem.Problem { return a.problem.Load() }

// RaftURL returns the peer URL of a member at that address.
func RaftURL(a netip.AddrPort) string {
	return "https://" + net.JoinHostPort(a.Addr().String(), strconv.Itoa(int(a.Port())))
}

// RaftAddr returns the address in a peer URL.
func RaftAddr(peerURL string) (netip.AddrPort, error) {
	return netip.ParseAddrPort(strings.TrimPrefix(peerURL, "https://"))
}

// IsLocal reports whether this machine has the address.
func IsLocal(addr netip.Addr) bool {
	addrs, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(addrs, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(addr.AsSlice())
	})
}
