package bootstrap_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
)

// raftCluster fakes raft and etcd in virtual time: one member list, and a leader while a quorum runs. Package node
// tests the real ones.
type raftCluster struct {
	mu            sync.Mutex
	list          []rules.ListEntry
	leader        rules.RaftID
	term          uint64
	applied       uint64
	voters        int // the stored voter count
	paused        bool
	gone          []string
	running       map[rules.RaftID]*raftMember
	snapshotDelay time.Duration // how long a new member needs for the data
	steps         []string
	fail          func(rules.Step) (carryOut bool, err error) // nil = no failures
}

// raftMember is a vnode's member in such a cluster.
type raftMember struct {
	*vnode
	c         *raftCluster
	id        rules.RaftID // of the member in the directory
	hasData   bool         // has received its snapshot
	removed   bool
	expelled  atomic.Int32
	failEnter atomic.Bool // Enter fails before anything is written
}

// enableRaft puts all machines into a raftCluster, which supports membership changes.
func (w *fleet) enableRaft() *raftCluster {
	c := &raftCluster{running: map[rules.RaftID]*raftMember{}, snapshotDelay: 200 * time.Millisecond}
	for _, n := range w.all {
		c.add(n)
	}
	return c
}

func (c *raftCluster) add(n *vnode) *vnode {
	n.raft = &raftMember{vnode: n, c: c}
	return n
}

// wiped stops n, erases its disk and returns it.
func (c *raftCluster) wiped(n *vnode) *vnode {
	n.stop()
	n.wipe()
	return c.add(n)
}

func (c *raftCluster) entry(id rules.RaftID) int {
	return slices.IndexFunc(c.list, func(e rules.ListEntry) bool { return e.ID == id })
}

// elect finds a leader if there is none and a quorum runs. The caller holds mu.
func (c *raftCluster) elect() {
	voters, up := 0, []rules.RaftID(nil)
	for _, e := range c.list {
		if e.Learner {
			continue
		}
		voters++
		if m := c.running[e.ID]; m != nil && m.hasData {
			up = append(up, e.ID)
		}
	}
	switch {
	case voters == 0 || len(up) < rules.Quorum(voters):
		c.leader = 0
	case !slices.Contains(up, c.leader):
		c.leader, c.term = up[0], c.term+1
		for _, id := range up { // as a real node does on a leader change
			time.AfterFunc(time.Millisecond, c.running[id].pollNow)
		}
	}
	c.applied++
}

func (m *raftMember) markRunning(id rules.RaftID) {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	m.id, m.removed = id, false
	m.c.running[id] = m
	m.c.elect()
	if m.c.entry(id) < 0 && m.c.leader != 0 && m.hasData { // peers report the removal, but a member with an empty log has no peers
		m.removed = true
		delete(m.c.running, id)
		time.AfterFunc(50*time.Millisecond, m.pollNow)
	}
}

func (m *raftMember) pollNow() {
	m.w.mu.Lock()
	d := m.driver
	m.w.mu.Unlock()
	if d != nil {
		d.PollNow()
	}
}

func (m *raftMember) markStopped() {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	delete(m.c.running, m.id)
	m.c.elect()
}

func (m *raftMember) Start(ctx context.Context, r *rules.Roster, fresh bool) error {
	if err := m.vnode.Start(ctx, r, fresh); err != nil {
		return err
	}
	id := m.id
	if fresh {
		m.c.mu.Lock()
		for i, f := range r.Founders {
			e := rules.ListEntry{ID: 0xf000000000000000 + rules.RaftID(i), Node: f.ID, URL: f.PeerURL}
			if len(m.c.list) < len(r.Founders) && m.c.term == 0 && m.c.entry(e.ID) < 0 {
				m.c.list = append(m.c.list, e)
			}
			if f.ID == m.own.Advertise.ID {
				id = e.ID
			}
		}
		m.c.mu.Unlock()
		m.hasData = true
	}
	m.markRunning(id)
	return nil
}

func (m *raftMember) Enter(_ context.Context, list []rules.ListEntry, id rules.RaftID) error {
	if m.failEnter.Load() {
		return errCrashed
	}
	if m.dead() {
		return errCrashed
	}
	fresh := list != nil
	m.c.mu.Lock()
	at := m.c.entry(id)
	if fresh && (at < 0 || !m.c.list[at].Learner) {
		m.c.mu.Unlock()
		return fmt.Errorf("enter: %w", bootstrap.ErrNotListed)
	}
	m.c.mu.Unlock()
	ready := make(chan struct{})
	m.mu.Lock()
	m.dir, m.ready = rules.DataPresent, ready
	m.mu.Unlock()
	if fresh {
		m.hasData = false
	}
	m.markRunning(id)
	time.AfterFunc(m.c.snapshotDelay, func() {
		m.c.mu.Lock()
		defer m.c.mu.Unlock()
		if m.c.running[id] == m && m.c.leader != 0 && m.c.entry(id) >= 0 {
			m.hasData = true
			m.c.elect()
			close(ready)
		}
	})
	return nil
}

func (m *raftMember) IDs() (uint64, uint64) { return 1, uint64(m.id) }

func (m *raftMember) Stop(ctx context.Context) error {
	m.markStopped()
	return m.vnode.Stop(ctx)
}

func (m *raftMember) Expel(ctx context.Context) error {
	m.markStopped()
	if m.dead() {
		return errCrashed
	}
	m.expelled.Add(1)
	return m.vnode.Discard(ctx)
}

func (m *raftMember) Raft() rules.Raft {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	if m.c.running[m.id] != m {
		return rules.Raft{Removed: m.removed}
	}
	r := rules.Raft{ID: m.id, Leader: m.c.leader, Term: m.c.term, Committed: m.c.applied}
	if m.hasData {
		r.Applied, r.List = m.c.applied, slices.Clone(m.c.list)
	}
	return r
}

func (m *raftMember) Redirect(rules.RaftID, string) error { return nil } // fake members ignore addresses

var errNoQuorum = errors.New("no quorum")

func (m *raftMember) Lead(context.Context) (rules.Leading, error) {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	if m.c.leader != m.id {
		return rules.Leading{}, errNoQuorum
	}
	return rules.Leading{List: slices.Clone(m.c.list), Voters: m.c.voters, Paused: m.c.paused, Gone: m.c.gone}, nil
}

func (m *raftMember) Change(_ context.Context, s rules.Step) error {
	time.Sleep(5 * time.Millisecond)
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	if m.c.leader != m.id {
		return errNoQuorum
	}
	if m.c.fail != nil {
		if carryOut, err := m.c.fail(s); !carryOut {
			return err
		}
	}
	if s.Kind == rules.StepVoters {
		m.c.steps = append(m.c.steps, fmt.Sprint("voters ", s.Voters))
	} else {
		m.c.steps = append(m.c.steps, string(s.Kind)+" "+m.c.name(m.w, s.Node))
	}
	at := m.c.entry(s.ID)
	switch s.Kind {
	case rules.StepVoters:
		m.c.voters = s.Voters
	case rules.StepReturned:
		m.c.gone = slices.DeleteFunc(slices.Clone(m.c.gone), func(id string) bool { return id == s.Node })
	case rules.StepAdmit:
		if slices.ContainsFunc(m.c.list, func(e rules.ListEntry) bool {
			return e.Learner || e.Node == s.Node || e.URL == s.URL || e.ID == s.ID
		}) {
			return errors.New("refused by etcd")
		}
		m.c.list = append(m.c.list, rules.ListEntry{ID: s.ID, Node: s.Node, URL: s.URL, Learner: true})
	case rules.StepPromote:
		m.c.list[at].Learner = false
	case rules.StepRemove:
		m.c.list = slices.Delete(m.c.list, at, at+1)
		if x := m.c.running[s.ID]; x != nil && x.hasData {
			delete(m.c.running, s.ID)
			x.removed = true
			time.AfterFunc(50*time.Millisecond, x.pollNow)
		}
	case rules.StepTransferLeadership:
		m.c.leader, m.c.term = s.ID, m.c.term+1
	}
	m.c.elect()
	return nil
}

// name returns the name of the machine that currently has the given node ID.
func (c *raftCluster) name(w *fleet, node string) string {
	for _, n := range w.all {
		if n.state.ID == node {
			return n.own.Name
		}
	}
	return "gone"
}

// votes reports whether exactly these machines vote, all of them members that run.
func (c *raftCluster) votes(nodes ...*vnode) func() bool {
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		n := 0
		for _, e := range c.list {
			if !e.Learner {
				n++
			}
		}
		for _, x := range nodes {
			at := slices.IndexFunc(c.list, func(e rules.ListEntry) bool { return !e.Learner && c.running[e.ID] == x.raft })
			if at < 0 || x.driver == nil || !x.driver.State().Member {
				return false
			}
		}
		return n == len(nodes)
	}
}

// isLearner reports whether that machine is the learner.
func (c *raftCluster) isLearner(n *vnode) func() bool {
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return slices.ContainsFunc(c.list, func(e rules.ListEntry) bool { return e.Learner && c.running[e.ID] == n.raft && n.raft.hasData })
	}
}

// withLock calls f with c.mu held.
func (c *raftCluster) withLock(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// size returns the length of the member list.
func (c *raftCluster) size() (n int) {
	c.withLock(func() { n = len(c.list) })
	return n
}

// leads reports whether that machine's member leads.
func (c *raftCluster) leads(n *vnode) (yes bool) {
	c.withLock(func() { yes = c.running[c.leader] == n.raft })
	return yes
}

func (c *raftCluster) stepLog() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.steps)
}
