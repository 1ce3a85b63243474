package judge

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds of operations on queues. Item is its value, which no other has.
const (
	Enqueue = "enqueue" // Items are those that it waits for
	Deliver = "deliver" // Fence says when it was taken, N is the attempt
	Settle  = "settle"  // as done; Unknown also where the handler was not told
	Emptied = "emptied" // all queues were: what was not delivered by then is lost

	// InOrder is in the name of a queue, or of a part of it, whose items are
	// delivered one after the other, by commit.
	InOrder = "#"
)

// Queue judges queues. It can report a lost item only if the queues were emptied in the end.
//
// It demands:
//   - An acknowledged item is delivered until it is settled.
//   - An item is settled once, and is never delivered after that.
//   - Items of one key, and items of a strict queue, come in the order of their commits.
//   - A cancelled job is neither delivered again nor acknowledged, and the jobs that depend on it never start.
//   - Wait and Cancel report only what happened.
func Queue(h []history.Op) Verdict {
	v := newVerdict(h)
	emptied := slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == Emptied })
	names, ops := byName(h, func(o history.Op) bool {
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
			v.item(name, it, emptied)
			v.after(name, it, items)
		}
		if strings.Contains(name, InOrder) {
			v.inOrder(name, items)
		}
	}
	v.checkJobs(h)
	return *v
}

// An item is the history of one queue item.
type item struct {
	enqueue     history.Op
	settled     []history.Op // surely
	perhaps     int          // settlings that may have taken effect
	earliest    history.Op   // the first settling that may have taken effect
	first, last history.Op   // deliveries, by fence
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
			it.perhaps++
		}
	}
	return items
}

func (v *Verdict) item(name string, it *item, emptied bool) {
	switch {
	case it.enqueue.Kind == "" || (it.enqueue.Result == history.No && it.first.Fence != 0):
		v.broken("only what was enqueued is delivered", "%s: %v", name, it.first)
	case emptied && it.enqueue.Result == history.OK && len(it.settled)+it.perhaps == 0:
		v.broken("what is acknowledged is delivered until it is settled", "%s: lost is %v", name, it.enqueue)
	case len(it.settled) > 1:
		v.broken("an item is settled once", "%s: %v", name, it.settled)
	case len(it.settled) == 1 && it.last.Fence > it.settled[0].Fence:
		v.broken("what is settled is never delivered again", "%s: %v, after %v", name, it.last, it.settled[0])
	}
	if it.first.Fence != it.last.Fence {
		v.Counts["items delivered again"]++
	}
}

// after: an item is delivered only when all that it waits for are settled, so after a handler of
// each has succeeded, and after all their deliveries.
func (v *Verdict) after(name string, it *item, items map[string]*item) {
	if it.first.Fence == 0 || len(it.enqueue.Items) == 0 {
		return
	}
	v.Counts["items that waited for others"]++
	for _, id := range it.enqueue.Items {
		need := items[id]
		if need == nil || need.earliest.Kind == "" || need.earliest.Call > it.first.Call || need.last.Fence > it.first.Fence {
			v.broken("nothing begins before what it waits for is done", "%s: %v, before %s", name, it.first, id)
		}
	}
}

// inOrder: of two items the later is delivered only when the earlier is settled, so
// after all deliveries of that.
func (v *Verdict) inOrder(name string, items map[string]*item) {
	var enqueues []history.Op
	for _, it := range items {
		if it.first.Fence != 0 && it.enqueue.Kind != "" {
			enqueues = append(enqueues, it.enqueue)
		}
	}
	// An enqueue without an answer may have been committed at any later time.
	surely := choose(enqueues, func(o history.Op) bool { return o.Result == history.OK })
	highest := history.Op{}
	before(enqueues, surely, func(o history.Op, earlier []history.Op) {
		for _, e := range earlier {
			if last := items[e.Item].last; last.Fence > highest.Fence {
				highest = last
			}
		}
		if first := items[o.Item].first; first.Fence < highest.Fence {
			v.broken("items are delivered in the order of their commits", "%s: %v, before %v", name, first, highest)
		}
	})
}
