package rpc

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/osdep"
)

// The voters choose their addresses without knowing where the other nodes are. So a node that has no member falls back
// to a member's other addresses: those at which that member has responded, or which it advertised before.

const (
	advertisedHeadStart = 250 * time.Millisecond
	maxOtherAddrs       = 4
)

// memberAddrs are the known cluster RPC addresses of one member's node.
type memberAddrs struct {
	node          string
	advertised    netip.AddrPort
	others        []netip.AddrPort // the most promising first; never modified in place
	last          netip.AddrPort   // where it has last responded
	proven        bool             // it has responded at one of the others, so they are not just addresses that it has lost
	fallbackSince time.Time        // see PeerStatus.FallbackSince
}

// setAdvertised keeps the former address among the others.
func (m *memberAddrs) setAdvertised(addr netip.AddrPort) {
	if former := m.advertised; former != addr {
		m.advertised, m.last, m.fallbackSince = addr, netip.AddrPort{}, time.Time{}
		m.insertOther(0, former)
	}
}

// insertOther moves addr to position i of the others, and drops what does not belong there.
func (m *memberAddrs) insertOther(i int, addr netip.AddrPort) {
	others := slices.DeleteFunc(slices.Clone(m.others), func(a netip.AddrPort) bool { return a == addr || a == m.advertised })
	if addr.IsValid() {
		others = slices.Insert(others, min(i, len(others)), addr)
	}
	m.others = others[:min(len(others), maxOtherAddrs)]
}

// recordResponse records that the member has responded at addr. fellBack says that its advertised address came too late.
func (m *memberAddrs) recordResponse(addr netip.AddrPort, fellBack bool) {
	m.last = addr
	if addr == m.advertised {
		m.fallbackSince = time.Time{}
		if !m.proven { // it was renumbered, and a site with one network should not pay for that again
			m.others = nil
		}
		return
	}
	if fellBack || !m.proven {
		m.insertOther(0, addr)
	} else if !slices.Contains(m.others, addr) {
		m.insertOther(1, addr) // the first is in the state file, which must not change in every round
	}
	if m.proven = true; fellBack && m.fallbackSince.IsZero() {
		m.fallbackSince = time.Now()
	}
}

// An addrBook holds the addresses of the members.
type addrBook struct {
	mu      sync.Mutex
	members []*memberAddrs // the oldest entry first
}

// load adds the addresses of the state file.
func (b *addrBook) load(peers []rules.KnownNode) {
	for _, p := range peers {
		b.update(p.ID, p.RPC).insertOther(0, p.Other)
	}
}

// update returns the entry of the node that now advertises this address. The caller holds mu.
func (b *addrBook) update(node string, advertised netip.AddrPort) *memberAddrs {
	m := &memberAddrs{node: node}
	if i := slices.IndexFunc(b.members, func(m *memberAddrs) bool { return m.node == node }); i >= 0 {
		m = b.members[i]
	}
	m.setAdvertised(advertised)
	b.members = slices.DeleteFunc(b.members, func(x *memberAddrs) bool { return x == m || x.advertised == advertised })
	b.members = append(b.members[max(0, len(b.members)+1-maxNodes):], m)
	return m
}

// record learns from a response that came from addr, and fills in its fields about addresses.
func (b *addrBook) record(st *rules.PeerStatus, addr netip.AddrPort, fellBack bool) {
	if st.Member == (rules.Hash{}) || !st.Advertise.RPC.IsValid() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range st.List {
		if e.RPC.IsValid() && e.Node != st.ID {
			b.update(e.Node, e.RPC)
		}
	}
	m := b.update(st.ID, st.Advertise.RPC)
	m.recordResponse(addr, fellBack)
	if st.FallbackSince = m.fallbackSince; len(m.others) > 0 {
		st.Other = m.others[0]
	}
}

// find returns the member that advertises addr, or else one that has last responded there. The latter makes a node that
// polls an address of its join list notice whether the advertised one works.
func (b *addrBook) find(addr netip.AddrPort) (found memberAddrs) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range b.members {
		if m.advertised == addr {
			return *m
		}
		if m.last == addr && slices.Contains(m.others, addr) {
			found = *m
		}
	}
	return found
}

// mayFallBack is false on a node with a member, because raft uses only advertised addresses. A node that was admitted
// keeps falling back until its member has joined, which it never does without the advertised addresses.
func (cl *Client) mayFallBack() bool {
	if cl.cfg.State == nil {
		return false
	}
	s := cl.cfg.State()
	isFounder := s.Started && s.RaftID == 0
	return !isFounder && !s.Member
}

// Probe is like [Client.ProbeDirect], and has the same errors. But it may fall back to other addresses; see
// [ClientConfig].
func (cl *Client) Probe(ctx context.Context, addr netip.AddrPort, from Caller) (rules.PeerStatus, error) {
	if !cl.mayFallBack() {
		return cl.ProbeDirect(ctx, addr, from)
	}
	r := cl.queryMember(ctx, addr, from)
	return r.status, r.err
}

// chooseAddr returns where to connect to the node that advertises addr. It costs a query if that node has other
// addresses: a dial into a dead network would take five seconds to fail, and one into a container bridge may succeed.
func (cl *Client) chooseAddr(ctx context.Context, addr netip.AddrPort) netip.AddrPort {
	if m := cl.book.find(addr); m.advertised != addr || len(m.others) == 0 || !cl.mayFallBack() {
		return addr
	}
	return cl.queryMember(ctx, addr, Caller{}).addr
}

type queryResult struct {
	addr   netip.AddrPort
	status rules.PeerStatus
	err    error
}

// queryMember queries addr, and all addresses of the member that is known there.
func (cl *Client) queryMember(ctx context.Context, addr netip.AddrPort, from Caller) queryResult {
	r, fellBack := queryResult{addr: addr}, false
	if m := cl.book.find(addr); len(m.others) == 0 {
		r.status, r.err = cl.ProbeDirect(ctx, addr, from)
	} else {
		r = cl.raceAddrs(ctx, m, addr, from)
		fellBack = r.addr != m.advertised && r.status.ID == m.node
	}
	if r.err == nil {
		cl.book.record(&r.status, r.addr, fellBack)
	}
	return r
}

// raceAddrs returns the first response of m's node at any of its addresses. Without one, it returns the result of addr.
// If the process is gone at the address where it last responded, it returns that result at once.
func (cl *Client) raceAddrs(ctx context.Context, m memberAddrs, addr netip.AddrPort, from Caller) queryResult {
	ctx, cancel := context.WithCancel(ctx)
	var queries sync.WaitGroup
	defer queries.Wait()
	defer cancel()
	results := make(chan queryResult, 1+len(m.others))
	query := func(at netip.AddrPort) {
		status, err := cl.ProbeDirect(ctx, at, from)
		results <- queryResult{at, status, err}
	}
	headStart, endHeadStart := context.WithTimeout(ctx, advertisedHeadStart)
	defer endHeadStart()
	queries.Go(func() { query(m.advertised) })
	for _, at := range m.others {
		queries.Go(func() {
			<-headStart.Done()
			query(at) // sends nothing if ctx is cancelled
		})
	}
	var requested queryResult
	for range cap(results) {
		r := <-results
		hasReplacedNode := r.addr == addr && r.status.Advertise.RPC == addr // another node advertises the address now
		if r.err == nil && (r.status.ID == m.node || hasReplacedNode) {
			return r
		}
		if r.addr == m.last && isProcessGone(r.err) { // waiting for a silent address would delay the reconnection
			return r
		}
		if r.addr == addr {
			requested = r
		}
		if r.addr == m.advertised {
			endHeadStart()
		}
	}
	return requested
}

// isProcessGone reports whether the machine was reached, and its process has exited or is exiting.
func isProcessGone(err error) bool {
	return errors.Is(err, osdep.ECONNREFUSED) || errors.Is(err, osdep.ECONNRESET) || errors.Is(err, io.EOF)
}
