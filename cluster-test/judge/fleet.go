package judge

import (
	"maps"
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

const everyMachine = "every machine is served"

// Fleet judges the whole history of many machines. After the last fault each of them must have
// taken a lock, seen a new version of the setting, been listed by another one and got an item,
// and at one time all had even shares of the keys, of which there are so many.
func Fleet(h []history.Op, keys int) Verdict {
	v := newVerdict(history.Of(h, "fleet"))
	var since int64
	var machines []string
	for _, o := range h {
		switch o.Kind {
		case Fault:
			since = max(since, o.End())
		case Calm:
			machines, _ = rolesOf(o)
		}
	}
	const lock, setting, listed, item = "took no lock", "saw no new version of the setting", "was not listed by another", "got no item"
	did := map[[2]string]bool{}
	newer := map[int64]bool{} // versions of the setting that were asked for since
	owners, even := map[string]string{}, false
	for _, o := range h {
		if o.Call > since && o.Kind == Change && o.Result == history.OK {
			newer[o.N] = true
		}
	}
	for _, o := range h {
		if o.Return <= since || o.Result != history.OK {
			continue
		}
		switch who := nodeOf(o.Process); {
		case o.Kind == Acquire && o.Recipe == "lock":
			did[[2]string{who, lock}] = true
		case o.Kind == Current && newer[o.N]:
			did[[2]string{who, setting}] = true
		case o.Kind == Deliver:
			did[[2]string{who, item}] = true
		case o.Kind == Seen && o.Live:
			for id := range versions(o.Items) {
				if nodeOf(id) != who {
					did[[2]string{nodeOf(id), listed}] = true
				}
			}
		case o.Kind == Tend:
			owners[o.Name] = who
			even = even || len(owners) == keys && Even(slices.Collect(maps.Values(owners)), len(machines))
		}
	}
	for _, who := range machines {
		for _, what := range []string{lock, setting, listed, item} {
			if did[[2]string{who, what}] {
				v.Operations++
			} else {
				v.broken(everyMachine, "%s %s after the last fault", who, what)
			}
		}
	}
	if !even {
		v.broken(everyMachine, "%d machines never had even shares of %d keys after the last fault: %v", len(machines), keys, owners)
	}
	return *v
}

// rolesOf returns the nodes of a Calm, and those of them that have no member.
func rolesOf(calm history.Op) (all []string, served map[string]bool) {
	served = map[string]bool{}
	for _, item := range calm.Items {
		node, id, _ := strings.Cut(item, "=")
		all, served[node] = append(all, node), id == ""
	}
	return all, served
}

// Served counts the operations that took effect on nodes without a member. A node is one from a
// Calm that says so until the next Calm, if that says so too.
func Served(h []history.Op) (n int) {
	var served map[string]bool
	since := map[string]int{}
	for _, o := range h {
		switch who := nodeOf(o.Process); {
		case o.Kind == Calm:
			_, served = rolesOf(o)
			for who, count := range since {
				if served[who] {
					n += count
				}
			}
			clear(since)
		case served[who] && o.Recipe != "" && o.Result == history.OK:
			since[who]++
		}
	}
	return n
}
