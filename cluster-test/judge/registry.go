package judge

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of the registry. Name is the service, Item the
// instance's ID, N the version of its data.
const (
	Register     = "register" // No: it is not registered, or not for long
	Update       = "update"
	Deregister   = "deregister" // no ID is used again afterwards
	RegistryView = "seen"       // a cached view: Items, each id@version, at revision N; Live: the view claims to be fresh
	FinalView    = "final"      // the same, after all has settled
)

// Registry checks the cached views of each service. ttl is that of the instances'
// leases. A fault that may expire the leases of several processes names them all.
//
// It requires:
//   - All views of one revision are equal. No view goes back or is empty.
//   - A live instance stays registered, and a dead one is gone in time.
//   - In the end all views are equal and correct.
func Registry(h []history.Op, ttl time.Duration) Verdict {
	v := newVerdict(h)
	faults := leaseFaults(h)
	names, ops := groupByName(h, func(o history.Op) bool {
		switch o.Kind {
		case Register, Update, Deregister:
			v.count(o)
			return true
		}
		return o.Kind == RegistryView || o.Kind == FinalView || o.Kind == registeredBeforeLoss
	})
	for _, name := range names {
		r := serviceChecker{v: v, name: name, ops: ops[name], faults: faults}
		r.checkViews()
		r.checkRevisions()
		r.checkExpiry(ttl)
		r.checkFinalViews()
	}
	return *v
}

// removesInstance reports whether o removes its instance permanently.
func removesInstance(o history.Op) bool {
	return o.Kind == Deregister || (o.Kind == Register && o.Result == history.No)
}

type serviceChecker struct {
	v      *Verdict
	name   string
	ops    []history.Op
	faults []history.Op
}

// checkViews checks that all views of one revision are equal, and that no view goes back. No view is empty once
// instances of two nodes were registered, since a fault hits only one process. The exception is a period without quorum.
func (s serviceChecker) checkViews() {
	shown := map[int64]history.Op{}
	last := map[string]history.Op{}
	for _, o := range s.ops {
		if o.Kind != RegistryView && o.Kind != FinalView {
			continue
		}
		s.v.Counts["copies looked at"]++
		if !o.Live {
			s.v.Counts["of them stale"]++
		}
		if was, ok := shown[o.N]; ok && !slices.Equal(was.Items, o.Items) {
			s.v.addViolation("all copies of one revision are equal", "%s: %v and %v", s.name, was, o)
		}
		if was := last[o.Process]; o.N < was.N {
			s.v.addViolation("a copy never goes back", "%s: %v, after %v", s.name, o, was)
		}
		if len(o.Items) == 0 && spansNodes(last[o.Process].Items) && !s.inOutage(o.Return) {
			s.v.addViolation("no copy is empty while instances live", "%s: %v, after %v", s.name, o, last[o.Process])
		}
		shown[o.N], last[o.Process] = o, o
	}
}

// spansNodes reports whether the instances, such as "n1.1@7", belong to more than one node.
func spansNodes(instances []string) bool {
	owner := func(instance string) string { return nodeOf(strings.Split(instance, "@")[0]) }
	return slices.ContainsFunc(instances, func(in string) bool { return owner(in) != owner(instances[0]) })
}

// checkRevisions walks through all observed revisions. An instance that disappears was closed, or its
// process had a fault. A closed instance never comes back, nor does an old version. Only if a process with a
// newer registration of an ID has had a fault, the older registration may show again.
func (s serviceChecker) checkRevisions() {
	first := map[int64]history.Op{}
	var order []int64
	closed := map[string]history.Op{}
	owners := map[string][]string{}
	registered := map[string][]history.Op{}
	for _, o := range s.ops {
		switch {
		case removesInstance(o):
			closed[o.Item] = o
		case o.Kind == Register:
			owners[o.Item], registered[o.Item] = append(owners[o.Item], o.Process), append(registered[o.Item], o)
		case o.Kind == registeredBeforeLoss:
			registered[o.Item] = append(registered[o.Item], o)
		case o.Kind == RegistryView || o.Kind == FinalView:
			f, ok := first[o.N]
			if !ok {
				order = append(order, o.N)
			}
			if !ok || o.Return < f.Return {
				first[o.N] = o
			}
		}
	}
	slices.Sort(order)
	committedBy := map[int64]int64{} // by revision: when it, or a later revision, was first observed
	at := int64(math.MaxInt64)
	for _, rev := range slices.Backward(order) {
		at = min(at, first[rev].Return)
		committedBy[rev] = at
	}
	gone := map[string]bool{}    // after it was closed
	expired := map[string]bool{} // perhaps it was gone only because its lease had ended
	was, before := map[string]int64{}, history.Op{}
	latest, where := map[string]int64{}, map[string]history.Op{} // including instances that were absent for a while
	latestOf := map[[2]string]int64{}                            // by ID and process
	for _, rev := range order {
		o := first[rev]
		now := parseVersions(o.Items)
		for id := range was {
			if _, ok := now[id]; ok {
				continue
			}
			c, ok := closed[id]
			// A lagging view may show the earlier revision long after the later one was seen.
			expired[id] = s.hadFault(owners[id], min(before.Call, committedBy[before.N]), o.Return)
			gone[id] = ok && c.Call <= committedBy[rev]
			if !gone[id] && !expired[id] && !s.allDead(owners[id], o.Return) {
				s.v.addViolation("an instance is registered while its process lives", "%s: %s is gone in %v, after %v", s.name, id, o, before)
			}
		}
		for id, n := range now {
			// A put that was under way may take effect until Close returns.
			gone[id] = gone[id] && (!expired[id] || committedBy[rev] > closed[id].End())
			if gone[id] {
				s.v.addViolation("who was closed never comes back", "%s: %s is back in %v", s.name, id, o)
			}
			newer, own := registrant(registered[id], latest[id]), [2]string{id, registrant(registered[id], n)}
			uncovered := own[1] != "" && newer != own[1] && n >= latestOf[own] && s.hadFault([]string{newer}, where[id].Call, o.Return)
			if n < latest[id] && !uncovered {
				s.v.addViolation("an old version never comes back", "%s: %s in %v, after %v", s.name, id, o, where[id])
				continue
			}
			latest[id], where[id], latestOf[own] = n, o, n
		}
		was, before = now, o
	}
}

// registrant returns the process that has declared a version, given the registrations of its ID in their
// order. Each later process begins with a higher version.
func registrant(registrations []history.Op, version int64) (process string) {
	for _, o := range registrations {
		if o.N <= version {
			process = o.Process
		}
	}
	return process
}

// allDead reports whether all the processes had been terminated by that time.
func (s serviceChecker) allDead(processes []string, at int64) bool {
	return !slices.ContainsFunc(processes, func(p string) bool {
		return !slices.ContainsFunc(s.faults, func(f history.Op) bool {
			return f.Call <= at && endedProcess(f, p)
		})
	})
}

// leaseFaultGrace is how long after a fault a lease may still expire because of it.
const leaseFaultGrace = int64(10 * time.Second)

// leasesStableAt returns the time after which no lease expires because of f. It is later for a fault of several nodes,
// since a leader must be elected first, and the next fault may come before that.
func leasesStableAt(f history.Op) int64 {
	if len(f.Items) > 1 {
		return f.End() + 3*leaseFaultGrace
	}
	return f.End() + leaseFaultGrace
}

// inOutage reports whether a fault of several nodes was so recent that no instance may be registered.
func (s serviceChecker) inOutage(at int64) bool {
	return slices.ContainsFunc(s.faults, func(f history.Op) bool {
		return len(f.Items) > 1 && f.Call <= at && leasesStableAt(f) >= at
	})
}

func (s serviceChecker) hadFault(processes []string, from, to int64) bool {
	return slices.ContainsFunc(s.faults, func(f history.Op) bool {
		had := func(p string) bool {
			return p == f.Name || nodeOf(p) == f.Name || slices.Contains(f.Items, p) || slices.Contains(f.Items, nodeOf(p))
		}
		return slices.ContainsFunc(processes, had) && f.Call <= to && leasesStableAt(f) >= from
	})
}

// checkExpiry checks that the instances of a killed process are gone in time.
func (s serviceChecker) checkExpiry(ttl time.Duration) {
	const election = int64(4 * time.Second) // two timeouts, and the one that etcd adds to each lease
	bound := int64(ttl + time.Second)
	for _, kill := range s.faults {
		if !IsKill(kill) || len(kill.Items) > 0 {
			continue
		}
		until := kill.Call + bound
		for _, f := range s.faults {
			if f.Live && f.Call < until && f.End() >= kill.Call { // a new leader gives each lease its whole TTL again
				from := f.Call
				if len(f.Items) > 1 { // there is no leader until the fault has ended
					from = f.End()
				}
				until = max(until, from+election+bound)
			}
		}
		dead := map[string]bool{}
		for _, o := range s.ops {
			switch {
			case o.Kind == Register:
				dead[o.Item] = o.Process == kill.Name
			case o.Kind != RegistryView || !o.Live || o.Call < kill.Call || s.hadFault([]string{o.Process}, o.Call, o.Call):
			default:
				for id := range parseVersions(o.Items) {
					if dead[id] && o.Call > until {
						s.v.addViolation("a dead instance is gone in time", "%s: %s is in %v, after %v", s.name, id, o, kill)
					}
				}
			}
		}
	}
}

// checkFinalViews checks that in the end all views are equal, and show each live instance as it was last declared.
func (s serviceChecker) checkFinalViews() {
	want := map[string]int64{}
	alive := map[string]bool{}
	for _, o := range s.ops {
		alive[o.Process] = alive[o.Process] || o.Kind == FinalView
	}
	for _, o := range s.ops {
		switch {
		case removesInstance(o):
			delete(want, o.Item)
		case (o.Kind == Register || o.Kind == Update) && alive[o.Process]:
			want[o.Item] = o.N
		}
	}
	var list []string
	for id, n := range want {
		list = append(list, id+"@"+strconv.FormatInt(n, 10))
	}
	slices.SortFunc(list, func(a, b string) int {
		ida, _, _ := strings.Cut(a, "@")
		idb, _, _ := strings.Cut(b, "@")
		return cmp.Compare(ida, idb)
	})
	for _, o := range s.ops {
		if o.Kind == FinalView && !slices.Equal(o.Items, list) {
			s.v.addViolation("in the end all copies are equal, and right", "%s: %v, want %q", s.name, o, list)
		}
	}
}

func parseVersions(items []string) map[string]int64 {
	all := make(map[string]int64, len(items))
	for _, it := range items {
		id, n, _ := strings.Cut(it, "@")
		all[id], _ = strconv.ParseInt(n, 10, 64)
	}
	return all
}
