package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// A measure is a figure that histories show: one sample a fault.
type measure struct {
	name    string
	samples func(h []history.Op) []time.Duration
	limits  []limit
}

type limit struct {
	quantile float64
	most     time.Duration
}

var measures = []measure{
	{"raft leader stopped in order → writes go on", func(h []history.Op) []time.Duration { return silences(h, "stop leader") },
		[]limit{{0.95, 300 * time.Millisecond}}},
	{"partition healed → all equal", healings, []limit{{0.95, 3 * time.Second}}},
	{"holder killed → next holder, beyond the TTL", func(h []history.Op) []time.Duration { return handovers(h, false) },
		[]limit{{0.99, time.Second}}},
	{"holder killed that led raft → next holder, beyond the TTL", func(h []history.Op) []time.Duration { return handovers(h, true) },
		[]limit{{0.99, 5 * time.Second}}},
}

// figures are the rows that these runs give samples for.
func figures(runs []Run) (rows []figure.Row) {
	for _, m := range measures {
		var all []time.Duration
		for _, r := range runs {
			all = append(all, m.samples(r.History)...)
		}
		for _, l := range m.limits {
			if len(all) > 0 {
				rows = append(rows, figure.AtMost(fmt.Sprintf("%s, p%.0f of %d", m.name, 100*l.quantile, len(all)),
					figure.Milliseconds(figure.Quantile(all, l.quantile)), "ms", figure.Milliseconds(l.most), ""))
			}
		}
	}
	told, late := 0, 0
	for _, r := range runs {
		for _, p := range r.Parts {
			told += p.Verdict.Counts[judge.NotifiedInTime]
			late += p.Verdict.Counts[judge.NotifiedLate]
		}
	}
	if all := told + late; all > 0 {
		rows = append(rows, figure.AtLeast(fmt.Sprintf("holder told before the server can expire it, of %d", all), 100*float64(told)/float64(all), "%", 100, "when not paused"))
	}
	return rows
}

// writes says which operations change something in the cluster, and need a
// majority.
func writes(o history.Op) bool {
	switch o.Kind {
	case judge.Acquire, judge.Release, judge.Enqueue, judge.Settle, judge.Register, judge.Update, judge.Put:
		return o.Result == history.OK && o.Return > o.Call
	}
	return false
}

func byEnd(h []history.Op) (done []history.Op) {
	for _, o := range h {
		if writes(o) {
			done = append(done, o)
		}
	}
	slices.SortFunc(done, func(a, b history.Op) int { return cmp.Compare(a.Return, b.Return) })
	return done
}

// silences are the longest times in which no write of another process ended, each
// begun during a fault of that kind.
func silences(h []history.Op, kind string) (all []time.Duration) {
	done := byEnd(h)
	for _, f := range h {
		if f.Kind != judge.Fault || f.Item != kind || f.Result != history.OK {
			continue
		}
		last, longest := f.Call, int64(0)
		for _, o := range done {
			if o.Return <= f.Call || o.Process == f.Name {
				continue
			}
			longest = max(longest, o.Return-last)
			if o.Return > f.Return {
				break
			}
			last = o.Return
		}
		all = append(all, time.Duration(longest))
	}
	return all
}

// handovers are the times from the end of a dead holder's lease until the next one
// has the lock. Time in which nobody asked for the lock does not count. Neither does a holder that
// came back before its lease would have ended.
func handovers(h []history.Op, led bool) (all []time.Duration) {
	alone := time.Second
	if led {
		alone = 5 * time.Second
	}
	for _, f := range h {
		if f.Kind != judge.Fault || !judge.IsKill(f) || f.Live != led || f.Result != history.OK {
			continue
		}
		held, next := map[string]history.Op{}, map[string]history.Op{}
		for _, o := range h {
			switch {
			case o.Recipe != "lock" || (o.Result != history.OK && o.Kind != judge.Release):
			case o.Process == f.Name && o.Kind == judge.Acquire:
				held[o.Name] = o
			case o.Process == f.Name && o.Kind == judge.Release:
				delete(held, o.Name)
			case o.Kind == judge.Acquire && o.Return > f.Call:
				if n, ok := next[o.Name]; !ok || o.Fence < n.Fence {
					next[o.Name] = o
				}
			}
		}
		for name, o := range held {
			n, ok := next[name]
			if !ok || o.Fence > n.Fence || f.Return-f.Call <= o.N+int64(alone) {
				continue
			}
			free := f.Call + o.N
			if waited := wanted(h, name, f.Name, f.Call, n.Return); waited > 20*time.Millisecond {
				all = append(all, min(time.Duration(n.Return-free), wanted(h, name, f.Name, free, n.Return)))
			}
		}
	}
	return all
}

// wanted is for how long, of that time, anybody but the dead one asked for a lock.
// A waiter that died while waiting does not count.
func wanted(h []history.Op, name, dead string, from, to int64) (all time.Duration) {
	for _, o := range h { // in the order of their calls
		if o.Recipe == "lock" && o.Kind == judge.Acquire && o.Name == name && o.Process != dead && o.Return > from && o.Call < to {
			until := min(o.Return, to)
			all += time.Duration(max(0, until-max(o.Call, from)))
			from = max(from, until)
		}
	}
	return all
}

// healings are the times from the end of a partition until the node that was cut
// off has seen all that was written before.
func healings(h []history.Op) (all []time.Duration) {
	for _, f := range h {
		if f.Kind != judge.Fault || !strings.HasPrefix(f.Item, "isolate") || f.Result != history.OK {
			continue
		}
		written, seen := int64(0), int64(0)
		for _, o := range h {
			if o.Kind == judge.Put && o.Result == history.OK && o.Return < f.Return {
				written = max(written, o.N)
			}
		}
		for _, o := range h {
			if o.Kind == judge.WatchResponse && o.Process == f.Name && o.N >= written && (seen == 0 || o.Return < seen) {
				seen = o.Return
			}
		}
		if written > 0 && seen > 0 {
			all = append(all, time.Duration(max(0, seen-f.Return)))
		}
	}
	return all
}
