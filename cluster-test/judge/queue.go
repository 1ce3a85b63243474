package judge

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of queues. Item is the item's value, which is unique.
const (
	Enqueue       = "enqueue" // Items are its dependencies
	Deliver       = "deliver" // Fence orders the deliveries, N is the attempt
	Settle        = "settle"  // the item is done; Unknown also if the handler was not notified
	QueuesDrained = "emptied" // all queues are empty, so an item that was not delivered by then is lost

	// OrderedMarker is in the name of a queue, or of a part of it, whose items are
	// delivered one at a time, in commit order.
	OrderedMarker = "#"
)

// Queue checks queues. It can report a lost item only if the queues were emptied in the end.
//
// It requires:
//   - An acknowledged item is delivered until it is settled.
//   - An item is settled once, and is never delivered after that.
//   - Items of one key, and items of a strict queue, come in the order of their commits.
//   - A cancelled job is neither delivered again nor acknowledged, and the jobs that depend on it never start.
//   - Wait and Cancel report only what happened.
//   - A run begins after each acknowledged request with Coalesce.
func Queue(h []history.Op) Verdict {
	v := newVerdict(h)
	emptied := slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == QueuesDrained })
	names, ops := groupByName(h, func(o history.Op) bool {
		switch o.Kind {
		case Enqueue, Settle:
			v.count(o)
			return true
		}
		return o.Kind == Deliver && o.Result == history.OK
	})
	for _, name := range names {
		items := itemsOf(ops[name])
		for _, it := range items {
			v.checkItem(name, it, emptied)
			v.checkDependencies(name, it, items)
		}
		if strings.Contains(name, OrderedMarker) {
			v.checkOrder(name, items)
		}
	}
	v.checkJobs(h)
	v.checkRequests(h, emptied)
	return *v
}

// An item is the history of one queue item.
type item struct {
	enqueue       history.Op
	settled       []history.Op // acknowledged Settle operations
	indeterminate int          // Settle operations that may have taken effect
	earliest      history.Op   // the first Settle that may have taken effect
	first, last   history.Op   // deliveries, by fence
}

func itemsOf(ops []history.Op) map[string]*item {
	items := map[string]*item{}
	for _, o := range ops {
		it := items[o.Item]
		if it == nil {
			it = &item{}
			items[o.Item] = it
		}
		if o.Kind == Settle && o.Result != history.No && (it.earliest.Kind == "" || o.Call < it.earliest.Call) {
			it.earliest = o
		}
		switch {
		case o.Kind == Enqueue:
			it.enqueue = o
		case o.Kind == Deliver:
			if it.first.Fence == 0 || o.Fence < it.first.Fence {
				it.first = o
			}
			if o.Fence > it.last.Fence {
				it.last = o
			}
		case o.Result == history.OK:
			it.settled = append(it.settled, o)
		case o.Result != history.No:
			it.indeterminate++
		}
	}
	return items
}

func (v *Verdict) checkItem(name string, it *item, emptied bool) {
	switch {
	case it.enqueue.Kind == "" || (it.enqueue.Result == history.No && it.first.Fence != 0):
		v.addViolation("only what was enqueued is delivered", "%s: %v", name, it.first)
	case emptied && it.enqueue.Result == history.OK && len(it.settled)+it.indeterminate == 0:
		v.addViolation("what is acknowledged is delivered until it is settled", "%s: lost is %v", name, it.enqueue)
	case len(it.settled) > 1:
		v.addViolation("an item is settled once", "%s: %v", name, it.settled)
	case len(it.settled) == 1 && it.last.Fence > it.settled[0].Fence:
		v.addViolation("what is settled is never delivered again", "%s: %v, after %v", name, it.last, it.settled[0])
	}
	if it.first.Fence != it.last.Fence {
		v.Counts["items delivered again"]++
	}
}

// checkDependencies checks that an item is delivered only when all its dependencies are settled: after a handler of
// each has succeeded, and after all their deliveries.
func (v *Verdict) checkDependencies(name string, it *item, items map[string]*item) {
	if it.first.Fence == 0 || len(it.enqueue.Items) == 0 {
		return
	}
	v.Counts["items that waited for others"]++
	for _, id := range it.enqueue.Items {
		dependency := items[id]
		if dependency == nil || dependency.earliest.Kind == "" || dependency.earliest.Call > it.first.Call || dependency.last.Fence > it.first.Fence {
			v.addViolation("nothing begins before what it waits for is done", "%s: %v, before %s", name, it.first, id)
		}
	}
}

// checkOrder checks that the later of two items is delivered only after all deliveries of the earlier item.
func (v *Verdict) checkOrder(name string, items map[string]*item) {
	var enqueues []history.Op
	for _, it := range items {
		if it.first.Fence != 0 && it.enqueue.Kind != "" {
			enqueues = append(enqueues, it.enqueue)
		}
	}
	// An indeterminate enqueue may have been committed at any later time.
	acked := filter(enqueues, func(o history.Op) bool { return o.Result == history.OK })
	highest := history.Op{}
	forEachInCallOrder(enqueues, acked, func(o history.Op, earlier []history.Op) {
		for _, e := range earlier {
			if last := items[e.Item].last; last.Fence > highest.Fence {
				highest = last
			}
		}
		if first := items[o.Item].first; first.Fence < highest.Fence {
			v.addViolation("items are delivered in the order of their commits", "%s: %v, before %v", name, first, highest)
		}
	})
}
