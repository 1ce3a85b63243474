package bootstrap

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
)

const (
	// ownLookupDelay is how long a node waits before it looks up its own name, and the names that follow it in the
	// sorted join list. DNS may cache "no such name" for a long time. When all machines start at once, the delay gives
	// the last name on the list time to appear in DNS before any node looks it up. So all nodes find that machine.
	ownLookupDelay = 3 * time.Second

	fastLookupInterval = time.Second      // between lookups while a machine is missing
	fastLookupPeriod   = 30 * time.Second // how long fastLookupInterval applies
	slowLookupInterval = 5 * time.Second  // between later lookups in DNS
	discoverInterval   = 30 * time.Second // between later calls of Discover, which may cost money
	idleLookupInterval = 5 * time.Minute  // between "dns:" or Discover lookups while no machine is missing; finds other clusters
)

// A source is one way to find machines: a host name, a "dns:" entry, or Discover. Only the Driver's
// goroutine may touch the Driver's sources.
type source struct {
	name      Name // the zero Name for Discover
	isMachine bool // name stands for one machine of the join list

	resolved               // the result of the last lookup
	lookedUp     bool      // a lookup has ended
	worked       bool      // a lookup has found an address, or ended without an error
	busy         bool      // a lookup is in progress
	first        time.Time // when the first lookup began
	next         time.Time // when the next lookup may begin
	missingSince time.Time // when a machine that this source may find went missing; zero if none is missing

	state string    // its last state, for Seed.UnchangedFor
	since time.Time // when that state began
}

// lookup is the result of one lookup.
type lookup struct {
	source *source
	resolved
}

// pending reports whether a decision should still wait for DNS to answer for the name.
func (s *source) pending() bool {
	return !s.lookedUp && (s.first.IsZero() || time.Since(s.first) < dnsTimeout)
}

// sources returns one source for each part of the search, the machines first.
func (s Search) sources() (l []*source) {
	for _, n := range s.Names {
		l = append(l, &source{name: n, isMachine: true})
	}
	for _, n := range s.Pools {
		l = append(l, &source{name: n})
	}
	if s.Discover != nil {
		l = append(l, &source{})
	}
	return l
}

// initSources creates the sources when the Driver starts.
//
// It implements the rule "late lookup".
func (d *Driver) initSources() {
	d.sources = d.cfg.Search.sources()
	names, ownName := d.cfg.Search.Names, d.cfg.Own.ClaimedName
	for i, s := range d.sources[:len(names)] {
		if (ownName != "" && s.name.String() >= ownName) || i == len(names)-1 {
			s.next = d.startedAt.Add(ownLookupDelay)
		}
	}
	d.lookups = make(chan lookup, len(d.sources)) // each source has one lookup at a time, so no send blocks
}

// isForming reports whether this node may still become a founder.
func (d *Driver) isForming() bool { return !d.state.Started && d.state.TargetCluster == (rules.Hash{}) }

// SetGathering says whether a caller waits for [DriverStatus.Gathered]. A host name counts there only after its lookup,
// which a member otherwise skips once the machine is found.
func (d *Driver) SetGathering(waits bool) {
	if !d.gathering.Swap(waits) && waits {
		d.wake()
	}
}

// updateMissing records, after a round, which sources may find a machine that is missing. On a proxy node no machine
// counts as missing, because a proxy node asks only one node.
func (d *Driver) updateMissing(now time.Time) {
	_, asksLeader := d.leaderAddr()
	anyReachable, members := false, 0
	claimed := map[string]bool{d.cfg.Own.ClaimedName: true}
	for _, n := range d.view.Nodes {
		if n.Fresh {
			anyReachable = true
			claimed[n.Status.ClaimedName] = true
			if n.Status.Member != (rules.Hash{}) {
				members++
			}
		}
	}
	anyMissing := d.cfg.Own.Open() && (!d.state.Member || members+1 < d.cfg.Own.Voters)
	missing := map[string]bool{}
	countsNames := d.isForming() || d.gathering.Load()
	for _, s := range d.view.Seeds {
		switch {
		case s.Name == "":
			anyMissing = anyMissing || (s.Responder == "" && s.Addr != d.cfg.Own.Advertise.Gossip)
		case !claimed[s.Name] || (countsNames && rules.Holder(d.state, d.view, s) == ""):
			missing[s.Name] = true
			anyMissing = true
		}
	}
	for _, s := range d.sources {
		needed := anyMissing
		if s.isMachine {
			needed = missing[s.name.String()]
		}
		switch {
		case asksLeader || !needed:
			s.missingSince = time.Time{}
		case s.missingSince.IsZero():
			s.missingSince = now
			if s.lookedUp {
				s.next = now
			}
		}
		if s.isMachine && s.first.IsZero() && anyReachable && claimed[s.name.String()] {
			s.next = now // its machine is found; only the check against DNS is left
		}
	}
}

// nextLookup returns when the source's next lookup is due, and whether a lookup is needed at all.
func (d *Driver) nextLookup(s *source) (time.Time, bool) {
	_, asksLeader := d.leaderAddr()
	switch {
	case s.busy:
		return time.Time{}, false
	case !s.missingSince.IsZero():
		return s.next, true
	}
	return cmp.Or(s.next, d.startedAt).Add(idleLookupInterval), !s.isMachine && !asksLeader
}

// startLookups starts the lookups that are due. It returns a channel that fires when the next one is due, or nil.
func (d *Driver) startLookups() <-chan time.Time {
	now := time.Now()
	var soonest time.Time
	for _, s := range d.sources {
		at, wanted := d.nextLookup(s)
		switch {
		case !wanted:
		case at.After(now):
			if soonest.IsZero() || at.Before(soonest) {
				soonest = at
			}
		default:
			s.busy, s.first = true, cmp.Or(s.first, now)
			d.wg.Go(func() { d.lookups <- lookup{s, d.runLookup(s.name)} })
		}
	}
	if soonest.IsZero() {
		return nil
	}
	return time.After(soonest.Sub(now))
}

// runLookup does one lookup, on a separate goroutine. It passes the addresses to gossip directly, because the Driver's
// goroutine may be busy starting the member.
func (d *Driver) runLookup(n Name) resolved {
	own := d.cfg.Own.Advertise.Gossip
	f := d.cfg.Search.lookup(d.ctx, n, int(own.Port()), own.Addr().IsLoopback())
	if d.cfg.Gossip != nil {
		d.cfg.Gossip.AddTargets(f.addrs...)
	}
	return f
}

// store stores the result of a lookup, and reports whether it changed. A failure also clears the last addresses.
// Otherwise a node that has moved could not claim its host name while DNS is down, because the stale addresses would
// contradict the claim.
func (s *source) store(l resolved) (changed bool) {
	now := time.Now()
	changed = !s.lookedUp || !slices.Equal(s.addrs, l.addrs) || (s.err == nil) != (l.err == nil)
	s.resolved = l
	s.lookedUp = true
	s.busy = false
	s.worked = s.worked || l.err == nil || len(l.addrs) > 0
	switch {
	case now.Sub(s.missingSince) < fastLookupPeriod:
		s.next = now.Add(fastLookupInterval)
	case s.name == (Name{}):
		s.next = now.Add(discoverInterval)
	default:
		s.next = now.Add(slowLookupInterval)
	}
	return changed
}

// storeLookups stores the results of finished lookups. It runs only between rounds, so that the decision after a round
// sees the same addresses that the round asked.
func (d *Driver) storeLookups() {
	for len(d.lookups) > 0 {
		l := <-d.lookups
		l.source.store(l.resolved)
	}
}

// foundAddrs returns the gossip addresses that the sources have found. Once this node can no longer
// become a founder, foundAddrs skips the sources for which no machine is missing.
func (d *Driver) foundAddrs() []netip.AddrPort {
	var l []netip.AddrPort
	for _, s := range d.sources {
		if d.isForming() || !s.missingSince.IsZero() {
			l = append(l, s.addrs...)
		}
	}
	return l
}

// observeSources puts the sources into the view.
func (d *Driver) observeSources(now time.Time) {
	d.view.Blind = !slices.ContainsFunc(d.sources, func(s *source) bool { return s.worked })
	for _, s := range d.sources {
		if s.isMachine {
			d.view.Seeds = append(d.view.Seeds, d.seedForName(s, now))
		}
	}
	d.updateMissing(now)
}

// seedForName converts a host name of the join list into a Seed for the view.
func (d *Driver) seedForName(src *source, now time.Time) rules.Seed {
	s := rules.Seed{Name: src.name.String(), Pending: src.pending(), Addrs: src.addrs, Loopback: src.loopback, Fault: rules.FaultSilent}
	switch {
	case len(src.addrs) > 0:
		s.Addr = src.addrs[0]
	case src.err != nil:
		s.Text = causeOfLookup(src.err)
	case !src.lookedUp:
		s.Text = "it does not respond"
	}
	for _, at := range src.addrs {
		x := d.responderAt(at)
		if at == d.cfg.Own.Advertise.Gossip {
			x.Responder = d.state.ID
		}
		if x.Responder != "" && !slices.Contains(s.Responders, x.Responder) {
			s.Responders = append(s.Responders, x.Responder)
		}
		saysMore := x.Responder != "" || s.Text == "" || x.Fault != rules.FaultSilent
		if s.Responder == "" && saysMore {
			s.Addr = at
			s.Responder = x.Responder
			s.Fault = x.Fault
			s.Text = x.Text
		}
	}
	if state := s.Responder + string(s.Fault); state != src.state {
		src.state, src.since = state, now
	}
	s.UnchangedFor = now.Sub(src.since)
	return s
}

// searchProblems reports "dns:" entries and Discover if they fail while a machine is missing. The
// plan reports the problems of host names.
func (d *Driver) searchProblems() (ps []problem.Problem) {
	for _, s := range d.sources {
		if p, ok := s.problem(); ok && !s.isMachine {
			ps = append(ps, p)
		}
	}
	return ps
}

// problem returns why the source fails. It reports a failure only while a machine is missing.
func (s *source) problem() (problem.Problem, bool) {
	resolves := s.err == nil && len(s.addrs) > 0
	if !s.lookedUp || s.missingSince.IsZero() || resolves {
		return problem.Problem{}, false
	}
	why := "it found no machine"
	switch {
	case s.err != nil:
		why = causeOfLookup(s.err)
	case s.loopback.IsValid():
		why = "it resolves only to " + s.loopback.String() + ", a loopback address"
	}
	switch {
	case s.isMachine:
		return rules.Reason{Code: "name-unknown", Name: s.name.String(), Theirs: why}.Problem(), true
	case s.name == Name{}:
		return problem.Problem{Code: "discover", What: "discovery failed", Why: why,
			Do: "run the command after exec: as this node's user, or fix Config.Discover: each line must begin with a name or an address"}, true
	}
	return problem.Problem{Code: "discover", What: "dns:" + s.name.Host + " does not resolve to any machine", Why: why,
		Do: `correct the name in "join"; in Kubernetes its Service must be headless and must also publish the addresses of pods that are ` +
			"not ready; to try the name: getent hosts " + s.name.Host}, true
}
