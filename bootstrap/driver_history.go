package bootstrap

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
)

// How long one of several voters waits for an unreachable member before it starts; see [Driver.exchangeLogs].
const (
	logExchangeBootTimeout = 2 * time.Second
	logExchangeTimeout     = time.Second // a container that was rolled back cannot tell that from the uptime
)

// headStart is how much longer a voter waits for the longest log to be elected; see [Driver.givesHeadStart].
const headStart = 2 * time.Second

// proofs holds the result of the last search of the log, and what that result depends on.
type proofs struct {
	found atomic.Pointer[[]rules.Mark] // read when the node answers a request

	indexes   []uint64
	member    rules.RaftID
	committed uint64 // entries above this one may have changed since
}

func (p *proofs) marks() []rules.Mark {
	if found := p.found.Load(); found != nil {
		return *found
	}
	return nil
}

// observeProofs adds the entries that stopped members seek to the view, and to this node's answers.
func (d *Driver) observeProofs() {
	p, log := &d.checks.proofs, d.view.Log
	indexes := rules.Sought(d.state, d.view)
	if len(indexes) == 0 {
		p.found.Store(nil)
		p.indexes = nil
		return
	}
	committed := min(log.Committed, slices.Max(indexes))
	if current := slices.Equal(indexes, p.indexes) && log.Member == p.member && committed == p.committed; !current {
		found, err := d.cfg.Member.Find(indexes)
		p.found.Store(&found)
		if err != nil {
			d.log.Debug("search the WAL for the last entries of stopped members", "err", err)
			p.indexes = nil
			return
		}
		p.indexes = indexes
		p.member = log.Member
		p.committed = committed
		if len(found) > 0 {
			d.announce()
		}
	}
	log.Found = p.marks()
}

// exchangeLogs lets one of several voters compare the logs before its member starts. If the whole site was rolled back,
// the shorter logs could otherwise elect a leader before they hear of the longest one. A cluster on loopback has no
// other machines to wait for.
func (d *Driver) exchangeLogs() {
	if !d.oneOfSeveralVoters() || d.cfg.Own.Advertise.RPC.Addr().IsLoopback() {
		return
	}
	timeout, booted := logExchangeTimeout, d.cfg.Member.JustBooted()
	if booted {
		timeout = logExchangeBootTimeout
	}
	tookOver := func(st *rules.PeerStatus) bool {
		return st.Member != (rules.Hash{}) && st.Member != d.state.MemberOf() && len(st.TookOver) > 0
	}
	for d.ctx.Err() == nil {
		if slices.ContainsFunc(d.freshStatuses(d.view.Nodes), tookOver) {
			return // the first decision must see that answer, which a further round could miss
		}
		d.checks.prevStatuses = d.freshStatuses(d.view.Nodes)
		heardAllBefore := rules.Unheard(d.state, d.view, d.data.List) == nil
		d.probeAllWithin(roundGrace)
		d.lastObservations = slices.Clone(d.view.Nodes)
		heardAll := rules.Unheard(d.state, d.view, d.data.List) == nil
		switch {
		case d.clusterIsRunning(booted):
			return
		case d.givesHeadStart() && time.Since(d.startedAt) < timeout+headStart:
		case heardAllBefore && heardAll:
			return
		case heardAll: // it takes two rounds to tell loss from lag
			continue
		case time.Since(d.startedAt) >= timeout:
			return
		}
		d.sleep(minInterval)
		d.drainLateResults()
	}
}

// givesHeadStart reports whether this voter would complete a quorum of logs that are shorter than another voter's. A
// disk does not show at once that its last entries are committed, so their loss would go unnoticed. While only the
// shorter logs with the lowest IDs run, they need the vote of a longest one.
//
// The site does not wait with this voter: those shorter logs and the longest one all answer, and they are a quorum.
func (d *Driver) givesHeadStart() bool {
	own := d.cfg.Member.History(nil)
	if own == nil {
		return false
	}
	voters := slices.DeleteFunc(d.freshStatuses(d.view.Nodes), func(st *rules.PeerStatus) bool {
		votes := st.History != nil && st.History.Cluster == own.Cluster && slices.Contains(own.Voters, st.History.Member)
		return !votes || st.Corruption != "" || st.SupersededBy != (rules.Hash{})
	})
	var longest uint64
	for _, st := range voters {
		longest = max(longest, st.End)
	}
	shorter := 1
	for _, st := range voters {
		if st.End < longest && st.History.Member < own.Member {
			shorter++
		}
	}
	return own.End < longest && shorter >= rules.Quorum(len(own.Voters))
}

// oneOfSeveralVoters reports whether this node is about to start a member that could elect a leader with others.
func (d *Driver) oneOfSeveralVoters() bool {
	voters := slices.DeleteFunc(slices.Clone(d.data.List), func(e rules.ListEntry) bool { return e.Learner })
	votes := slices.ContainsFunc(voters, func(e rules.ListEntry) bool { return e.Node == d.state.ID })
	starts := d.state.Member && d.state.Superseded == nil
	return starts && votes && len(voters) > 1
}

// clusterIsRunning reports whether the last round shows that not the whole site is starting. After a boot only a leader
// shows that, since another member may run merely because it has stopped waiting.
func (d *Driver) clusterIsRunning(booted bool) bool {
	return slices.ContainsFunc(d.freshStatuses(d.view.Nodes), func(st *rules.PeerStatus) bool {
		runs := st.Member == d.state.MemberOf() && st.RunningID != 0
		votes := st.History == nil || slices.Contains(st.History.Voters, st.RunningID)
		onlyWeRestart := !booted && votes && rules.Unheard(d.state, d.view, d.data.List) != nil
		return runs && (st.Leader == st.RunningID || onlyWeRestart)
	})
}

// freshStatuses returns the answers that other nodes have given in a round.
func (d *Driver) freshStatuses(round []rules.Observation) (all []*rules.PeerStatus) {
	for _, n := range round {
		if n.Fresh && n.Status != nil && n.ID != d.state.ID {
			all = append(all, n.Status)
		}
	}
	return all
}
