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

// The kinds of operations on the registry. Name is the service, Item the
// instance's ID, N the version of what it says of itself.
const (
	Register   = "register" // No: it is not registered, or not for long
	Update     = "update"
	Deregister = "deregister" // no ID is used again afterwards
	Seen       = "seen"       // by a copy: Items, each id@version, at revision N; Live: the copy calls itself fresh
	Final      = "final"      // the same, after all has settled
)

// Registry judges what copies of a service showed. ttl is that of the instances'
// leases. A fault that may cost several processes their leases names all.
//
// It demands:
//   - All copies of one revision are equal. No copy goes back or is empty.
//   - A live instance stays registered, and a dead one is gone in time.
//   - In the end all copies are equal and right.
func Registry(h []history.Op, ttl time.Duration) Verdict {
	v := newVerdict(h)
	troubles := troubles(h)
	names, ops := byName(h, func(o history.Op) bool {
		switch o.Kind {
		case Register, Update, Deregister:
			v.count(o)
			return true
		}
		return o.Kind == Seen || o.Kind == Final || o.Kind == registeredBefore
	})
	for _, name := range names {
		r := service{v: v, name: name, ops: ops[name], troubles: troubles}
		r.copies()
		r.pages()
		r.expire(ttl)
		r.final()
	}
	return *v
}

// over says that o takes its instance out for good.
func over(o history.Op) bool {
	return o.Kind == Deregister || (o.Kind == Register && o.Result == history.No)
}

type service struct {
	v        *Verdict
	name     string
	ops      []history.Op
	troubles []history.Op
}

// copies: all copies of one revision are equal, and no copy goes back. No copy is empty once
// instances of two nodes were registered, since a fault hits only one process. The exception is a time in which no
// majority answered.
func (s service) copies() {
	shown := map[int64]history.Op{}
	last := map[string]history.Op{}
	for _, o := range s.ops {
		if o.Kind != Seen && o.Kind != Final {
			continue
		}
		s.v.Counts["copies looked at"]++
		if !o.Live {
			s.v.Counts["of them stale"]++
		}
		if was, ok := shown[o.N]; ok && !slices.Equal(was.Items, o.Items) {
			s.v.broken("all copies of one revision are equal", "%s: %v and %v", s.name, was, o)
		}
		if was := last[o.Process]; o.N < was.N {
			s.v.broken("a copy never goes back", "%s: %v, after %v", s.name, o, was)
		}
		if len(o.Items) == 0 && ofSeveral(last[o.Process].Items) && !s.dark(o.Return) {
			s.v.broken("no copy is empty while instances live", "%s: %v, after %v", s.name, o, last[o.Process])
		}
		shown[o.N], last[o.Process] = o, o
	}
}

// ofSeveral reports whether the instances, such as "n1.1@7", belong to more than one node.
func ofSeveral(instances []string) bool {
	owner := func(instance string) string { return nodeOf(strings.Split(instance, "@")[0]) }
	return slices.ContainsFunc(instances, func(in string) bool { return owner(in) != owner(instances[0]) })
}

// pages goes through all revisions that anybody saw: an instance that disappears was closed, or its
// process had a fault. A closed instance never comes back, nor does an old version. Only if a process with a
// newer registration of an ID has had a fault, the older registration may show again.
func (s service) pages() {
	first := map[int64]history.Op{}
	var order []int64
	closed := map[string]history.Op{}
	owners := map[string][]string{}
	registered := map[string][]history.Op{}
	for _, o := range s.ops {
		switch {
		case over(o):
			closed[o.Item] = o
		case o.Kind == Register:
			owners[o.Item], registered[o.Item] = append(owners[o.Item], o.Process), append(registered[o.Item], o)
		case o.Kind == registeredBefore:
			registered[o.Item] = append(registered[o.Item], o)
		case o.Kind == Seen || o.Kind == Final:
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
	there := map[int64]int64{} // when each revision was surely there: somebody had seen it, or a later one
	at := int64(math.MaxInt64)
	for _, rev := range slices.Backward(order) {
		at = min(at, first[rev].Return)
		there[rev] = at
	}
	gone := map[string]bool{}    // after it was closed
	expired := map[string]bool{} // perhaps it was gone only because its lease had ended
	was, before := map[string]int64{}, history.Op{}
	latest, where := map[string]int64{}, map[string]history.Op{} // also of those that were gone for a while
	latestOf := map[[2]string]int64{}                            // by ID and process
	for _, rev := range order {
		o := first[rev]
		now := versions(o.Items)
		for id := range was {
			if _, ok := now[id]; ok {
				continue
			}
			c, ok := closed[id]
			// A copy that lags may show the earlier revision long after the later one was seen.
			expired[id] = s.troubled(owners[id], min(before.Call, there[before.N]), o.Return)
			gone[id] = ok && c.Call <= there[rev]
			if !gone[id] && !expired[id] && !s.dead(owners[id], o.Return) {
				s.v.broken("an instance is registered while its process lives", "%s: %s is gone in %v, after %v", s.name, id, o, before)
			}
		}
		for id, n := range now {
			// A put that was under way may take effect until Close returns.
			gone[id] = gone[id] && (!expired[id] || there[rev] > closed[id].End())
			if gone[id] {
				s.v.broken("who was closed never comes back", "%s: %s is back in %v", s.name, id, o)
			}
			newer, own := registrant(registered[id], latest[id]), [2]string{id, registrant(registered[id], n)}
			uncovered := own[1] != "" && newer != own[1] && n >= latestOf[own] && s.troubled([]string{newer}, where[id].Call, o.Return)
			if n < latest[id] && !uncovered {
				s.v.broken("an old version never comes back", "%s: %s in %v, after %v", s.name, id, o, where[id])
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

// dead says whether none of the processes was left at that time.
func (s service) dead(processes []string, at int64) bool {
	return !slices.ContainsFunc(processes, func(p string) bool {
		return !slices.ContainsFunc(s.troubles, func(f history.Op) bool {
			return f.Call <= at && ended(f, p)
		})
	})
}

// aftermath is how long after a trouble a lease may still end because of it.
const aftermath = int64(10 * time.Second)

// calm is when no lease ends any more because of f: later if all had it, since
// there has to be a leader first, and the next trouble may come before.
func calm(f history.Op) int64 {
	if len(f.Items) > 1 {
		return f.End() + 3*aftermath
	}
	return f.End() + aftermath
}

// dark says whether all processes were in trouble so lately that nobody may be
// registered.
func (s service) dark(at int64) bool {
	return slices.ContainsFunc(s.troubles, func(f history.Op) bool {
		return len(f.Items) > 1 && f.Call <= at && calm(f) >= at
	})
}

func (s service) troubled(processes []string, from, to int64) bool {
	return slices.ContainsFunc(s.troubles, func(f history.Op) bool {
		had := func(p string) bool {
			return p == f.Name || nodeOf(p) == f.Name || slices.Contains(f.Items, p) || slices.Contains(f.Items, nodeOf(p))
		}
		return slices.ContainsFunc(processes, had) && f.Call <= to && calm(f) >= from
	})
}

// expire: the instances of a killed process are gone in time.
func (s service) expire(ttl time.Duration) {
	const election = int64(4 * time.Second) // two timeouts, and the one that etcd adds to each lease
	bound := int64(ttl + time.Second)
	for _, kill := range s.troubles {
		if !Killed(kill) || len(kill.Items) > 0 {
			continue
		}
		until := kill.Call + bound
		for _, f := range s.troubles {
			if f.Live && f.Call < until && f.End() >= kill.Call { // a new leader gives each lease its whole TTL again
				from := f.Call
				if len(f.Items) > 1 { // and no leader is there before all of it is over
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
			case o.Kind != Seen || !o.Live || o.Call < kill.Call || s.troubled([]string{o.Process}, o.Call, o.Call):
			default:
				for id := range versions(o.Items) {
					if dead[id] && o.Call > until {
						s.v.broken("a dead instance is gone in time", "%s: %s is in %v, after %v", s.name, id, o, kill)
					}
				}
			}
		}
	}
}

// final: in the end all copies are equal, and show each live instance as it was last declared.
func (s service) final() {
	want := map[string]int64{}
	living := map[string]bool{}
	for _, o := range s.ops {
		living[o.Process] = living[o.Process] || o.Kind == Final
	}
	for _, o := range s.ops {
		switch {
		case over(o):
			delete(want, o.Item)
		case (o.Kind == Register || o.Kind == Update) && living[o.Process]:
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
		if o.Kind == Final && !slices.Equal(o.Items, list) {
			s.v.broken("in the end all copies are equal, and right", "%s: %v, want %q", s.name, o, list)
		}
	}
}

func versions(items []string) map[string]int64 {
	all := make(map[string]int64, len(items))
	for _, it := range items {
		id, n, _ := strings.Cut(it, "@")
		all[id], _ = strconv.ParseInt(n, 10, 64)
	}
	return all
}
