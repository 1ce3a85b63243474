package node

import (
	"context"
	"net"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/clientslot"
)

// A guest is a node without a member. The members of other nodes serve it: its slot holds a
// [clientslot.Uplink] instead of a member. A node becomes a guest when the leader's node says that the
// cluster needs no further member. It stays a guest until its own member serves.

const (
	guestTick = 500 * time.Millisecond
	// placeWait is how long a node waits to be admitted as a member before other nodes serve it.
	// Admission can take long, for example while copying the data would stop all writes.
	placeWait = 15 * time.Second
	// cutOffFor is how long this node's member may be without a leader before other nodes serve this
	// process.
	cutOffFor = time.Second
	// nearWait is how long this node's member may take for a linearizable read and still count as up to
	// date.
	nearWait = time.Second
	// partingFor is how long running calls may go on over an uplink that is no longer needed.
	partingFor = 5 * time.Second
)

// serveGuest lets another node use the member of this one, on a connection that the cluster RPC
// has accepted.
func (n *Node) serveGuest(c net.Conn) {
	if m, _ := n.runner.current(); m != nil {
		m.ServeGuest(c, func(full bool) error { return bootstrap.Greet(c, m.Status().ClusterID, full) })
	}
}

// beServed makes the members of other nodes serve this process whenever its own member does not.
func (n *Node) beServed(ctx context.Context) {
	w := n.cluster().way
	t := time.NewTicker(guestTick)
	defer t.Stop()
	var up *clientslot.Uplink
	var waits time.Time // since when this node has waited to be admitted
	var hurried time.Time
	for ctx.Err() == nil {
		m, exchanged := n.runner.current()
		rounds := n.cluster().driver.Changed()
		ready := n.runner.Ready()
		d := n.cluster().driver.Status()
		if d.Plan != bootstrap.Join || m != nil {
			waits = time.Time{}
		} else if waits.IsZero() {
			waits = time.Now()
		}
		if !n.guestSettled.Load() && d.Plan == bootstrap.Join && n.runner.guest() && allNear(d.List, n.config().Voters) &&
			(n.cfg.Client || w.there(ctx, d.List)) { // a client cannot be a voter that has lost its disk
			n.guestSettled.Store(true)
		}
		cutOff := m != nil && closed(ready) && lasting(&n.leaderless) >= cutOffFor
		back := m != nil && closed(ready) && closed(m.Ready()) && !cutOff // m.Ready means that the member serves etcd.sock
		if up == nil && m != nil && !cutOff {
			w.forget(m.Status().ClusterID)
		}
		switch {
		case up == nil && (m == nil && (d.Guest || !waits.IsZero() && time.Since(waits) >= placeWait) || cutOff) && w.answers(ctx):
			u, err := clientslot.NewUplink(w)
			if err != nil {
				n.log.Warn("use the members of other nodes", "err", err)
				break
			}
			up = u
			n.runner.lend(up, cutOff)
			n.events.add(Event{Type: "served", Text: "the members of other nodes serve this one"})
			n.loop.Go(func() { n.revokeInherited(ctx) })
		case up != nil && (back && w.yieldsTo(ctx, m) || m == nil && d.State.Left):
			n.runner.lend(nil, false)
			if m == nil {
				n.guestSocket.yield()
				n.guestSocket.free()
			}
			old := up
			up = nil
			n.loop.Go(func() { // give running calls time to finish
				select {
				case <-time.After(partingFor):
				case <-ctx.Done():
				}
				old.Close()
			})
		}
		if n.cfg.Client && up != nil && w.stranded() && time.Since(hurried) >= leaderWait {
			hurried = time.Now()
			n.cluster().driver.Hurry() // the member list may be stale, and the next round may be ten seconds away
		}
		if up != nil && m == nil {
			n.guestSocket.open(n)
		}
		if closed(ready) {
			ready = nil
		}
		select {
		case <-ctx.Done():
		case <-ready:
		case <-exchanged:
		case <-rounds:
		case <-t.C:
		}
	}
	n.guestSocket.yield()
	if up != nil {
		n.runner.lend(nil, false) // do this first, so that no watch is resumed on the closed uplink
		up.Close()
	}
}

// allNear reports whether the list has at least want voters, and the leader's node reports all of
// them as up to date. If so, no voter is missing, so this node cannot be a voter that came back
// with an empty disk.
func allNear(list []bootstrap.ListEntry, want int) bool {
	voters := 0
	for _, e := range list {
		switch {
		case e.Learner:
		case !e.Near:
			return false
		default:
			voters++
		}
	}
	return voters >= want
}

// answers reports whether a member would serve this node. The next Dial reuses the connection.
func (w *way) answers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	c, err := w.find(ctx)
	if err == nil {
		w.keep(c)
	}
	return err == nil
}

// yieldsTo reports whether this node's own member should serve the process again. A member that was cut
// off knows a leader long before it has caught up, and all calls would wait for that. So the other
// members go on serving until then, if they can.
func (w *way) yieldsTo(ctx context.Context, m *embed.Member) bool {
	return w.stranded() || hasMajority(ctx, m.Client(), nearWait)
}

// knownMembers returns the members of this node's cluster whose address is known.
func (n *Node) knownMembers() []memberAt {
	c := n.cluster()
	if c == nil {
		return nil
	}
	d := c.driver.Status()
	at := map[string]memberAt{}
	for _, x := range d.Nodes {
		if x.Founder.RPC.IsValid() {
			at[x.ID] = memberAt{node: x.ID, rpc: x.Founder.RPC}
		}
	}
	var l []memberAt
	for _, e := range d.List {
		m, known := at[e.Node]
		if e.RPC.IsValid() {
			m, known = memberAt{node: e.Node, rpc: e.RPC}, true
		}
		m.raft = uint64(e.ID)
		if known && e.Node != d.State.ID {
			l = append(l, m)
		}
	}
	return l
}

// lend makes the uplink u serve this process instead of the local member. The local member gets the
// slot back when u is nil, or when that member is ready and not cut off.
func (h *memberRunner) lend(u *clientslot.Uplink, cutOff bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lent, h.cutOff = u, cutOff
	h.fillSlot()
}

// fillSlot puts the member or the uplink into the slot. The caller holds mu.
func (h *memberRunner) fillSlot() {
	switch {
	case h.member != nil && (h.lent == nil || closed(h.ready) && !h.cutOff):
		h.slot.Put(h.member)
	case h.lent != nil:
		h.slot.PutUplink(h.lent)
	default:
		h.slot.Clear()
	}
}

// guest reports whether the members of other nodes serve this process.
func (h *memberRunner) guest() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lent != nil && (h.member == nil || !closed(h.ready) || h.cutOff)
}
