package node

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"sync/atomic"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
)

// ownAddress is the address at which the others are told to reach this node. It is found at the start.
// If the machine gets another one later, by DHCP, say, the node must be restarted. A node with data
// also starts while the network is down and no address can be found: it then tells the address that
// it had when its cluster formed. mine and unplugged belong to the state loop once Start has
// returned.
type ownAddress struct {
	find      bootstrap.OwnAddr
	mine      netip.Addr              // what the others are told; not valid for a single node
	unplugged bool                    // no address could be found at the start
	problem   atomic.Pointer[Problem] // nil if there is none
}

// ownAddr returns the address at which the others reach this node.
func (n *Node) ownAddr(o bootstrap.OwnAddr) (netip.Addr, error) {
	addr, _, err := o.Find()
	n.address.find, n.address.mine = o, addr
	var p *Error
	if err == nil || !errors.As(err, &p) || errors.Is(err, bootstrap.ErrJoin) || o.Check() != nil || !n.state.Member && !n.state.Started {
		return addr, err
	}
	was := lastAddr(n.state)
	if !was.IsValid() {
		return addr, err
	}
	n.address.mine, n.address.unplugged = was, true
	n.address.problem.Store(&p.Problem)
	return n.address.mine, nil
}

// lastAddr is the address that the node is known to have had.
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

// look checks whether the others are still told the right address.
func (a *ownAddress) look() {
	if !a.mine.IsValid() {
		return
	}
	addr, _, err := a.find.Find()
	switch {
	case err != nil: // there is no network
	case addr == a.mine || a.stays():
		a.unplugged = false
		a.problem.Store(nil)
	default:
		why := "it changed while this node ran"
		if a.unplugged {
			why = "it had none when this node started"
		}
		a.problem.Store(&Problem{Code: "advertise", What: fmt.Sprintf("this machine's address is %s, and the others are told %s", addr, a.mine),
			Why: why, Do: "restart this node"})
	}
}

// stays reports whether the machine still has the address, beside one that it prefers now.
func (a *ownAddress) stays() bool {
	addrs, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(addrs, func(x net.Addr) bool {
		n, ok := x.(*net.IPNet)
		return ok && n.IP.Equal(a.mine.AsSlice())
	})
}

// spelled returns the peer URL as the member m can publish it: in another spelling, if etcd's list
// still has it for another member.
func spelled(m *embed.Member, url string) string {
	self := m.Status().ID
	if slices.ContainsFunc(m.Members(), func(x embed.MemberInfo) bool { return x.ID != self && slices.Contains(x.PeerURLs, url) }) {
		return rules.Respell(url)
	}
	return url
}
