package judge

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

// A testCase is a constructed history and the rule that it violates, if any.
type testCase struct {
	name     string
	h        []history.Op
	violates string
}

func runCases(t *testing.T, f func([]history.Op) Verdict, rows []testCase) {
	t.Helper()
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			slices.SortStableFunc(r.h, func(a, b history.Op) int { return cmp.Compare(a.Call, b.Call) })
			v := f(r.h)
			var rules []string
			for _, b := range v.Violations {
				rules = append(rules, b.Rule)
			}
			if acquired := strings.Join(slices.Compact(rules), "; "); acquired != r.violates {
				t.Errorf("it breaks %q, want %q: %v", acquired, r.violates, v.Violations)
			}
		})
	}
}

// op is an operation that began and ended at these times, in milliseconds.
func op(process, kind string, call, end int64, more ...func(*history.Op)) history.Op {
	o := history.Op{Process: process, Kind: kind, Name: "x", Call: call * 1e6, Return: end * 1e6, Result: history.OK}
	for _, f := range more {
		f(&o)
	}
	return o
}

func fence(f int64) func(*history.Op)           { return func(o *history.Op) { o.Fence = f } }
func n(n int64) func(*history.Op)               { return func(o *history.Op) { o.N = n } }
func name(s string) func(*history.Op)           { return func(o *history.Op) { o.Name = s } }
func result(r history.Result) func(*history.Op) { return func(o *history.Op) { o.Result = r } }
func live(o *history.Op)                        { o.Live = true }
func pending(o *history.Op)                     { o.Return, o.Result = 0, "" }
func concat(hs ...[]history.Op) []history.Op    { return slices.Concat(hs...) }
func ops(o ...history.Op) []history.Op          { return o }

// hold returns the operations of a holder that acquires by from and releases at to.
func hold(process string, f, from, to int64) []history.Op {
	return ops(
		op(process, Acquire, from-1, from, fence(f), n(1)),
		op(process, HolderSample, from+1, from+2, fence(f), live),
		op(process, HolderSample, to-2, to-1, fence(f), live),
		op(process, Release, to, to+1, fence(f)))
}

// write returns a write that the resource accepted.
func write(at, f, value int64) history.Op { return op("resource", Write, at, at, fence(f), n(value)) }

func TestLocks(t *testing.T) {
	const (
		order    = "fences strictly grow, and nobody holds after the next one does"
		contexts = "a holder's context ends before its lease can"
	)
	refused := func(o *history.Op) { o.Result = history.No }
	runCases(t, Locks, []testCase{
		{"nothing", nil, ""},
		{"one after another", concat(hold("a", 5, 10, 20), hold("b", 7, 20, 30), hold("a", 9, 40, 50)), ""},
		{"the answer came late: who was first is not known", ops(op("a", Acquire, 0, 100, fence(5)), op("b", Acquire, 0, 10, fence(7))), ""},
		{"two locks", concat(hold("a", 5, 10, 20), ops(op("b", Acquire, 12, 13, fence(4), name("y")))), ""},
		{"a fence that falls", concat(hold("a", 7, 10, 20), hold("b", 5, 30, 40)), order},
		{"two holders of one fence", concat(hold("a", 5, 10, 20), hold("b", 5, 30, 40)), "every holder has a fence of its own"},
		{"two holders at a time", concat(hold("a", 5, 10, 50), hold("b", 7, 20, 30)), order},
		{"released in time, says the first, after the second held", ops(
			op("a", Acquire, 1, 2, fence(5)), op("b", Acquire, 3, 4, fence(7)), op("a", Release, 5, 6, fence(5))), order},
		{"released too late, and told so", ops(
			op("a", Acquire, 1, 2, fence(5)), op("b", Acquire, 3, 4, fence(7)), op("a", Release, 5, 6, fence(5), refused)), ""},
		{"a pause does not excuse Valid", ops(op("a", Acquire, 1, 2, fence(5)), op("a", Stall, 3, 5000), op("b", Acquire, 3000, 4000, fence(7)),
			op("a", HolderSample, 5001, 5001, fence(5))), order},
		{"the context ends late, after a pause", ops(op("a", Acquire, 1, 2, fence(5)), op("a", Stall, 3, 5000), op("b", Acquire, 3000, 4000, fence(7)),
			op("a", HolderSample, 5001, 5001, fence(5), live, refused)), ""},
		{"the context ends late, after another's pause", ops(op("a", Acquire, 1, 2, fence(5)), op("c", Stall, 3, 5000), op("b", Acquire, 3000, 4000, fence(7)),
			op("a", HolderSample, 5001, 5001, fence(5), live, refused)), contexts},
		{"the context ends never, after a pause", ops(op("a", Acquire, 1, 2, fence(5)), op("a", Stall, 3, 5000), op("b", Acquire, 3000, 4000, fence(7)),
			op("a", HolderSample, 5500, 5500, fence(5), live, refused)), contexts},
		{"writes in order", concat(hold("a", 5, 10, 20), hold("b", 7, 30, 40), ops(write(11, 5, 1), write(12, 5, 2), write(31, 7, 3))), ""},
		{"a late write is refused", concat(hold("a", 5, 10, 20), hold("b", 7, 30, 40),
			ops(write(11, 5, 1), write(31, 7, 2), op("resource", Write, 32, 32, fence(5), n(2), refused), write(33, 7, 3))), ""},
		{"a late write is accepted", concat(hold("a", 5, 10, 20), hold("b", 7, 30, 40), ops(write(11, 5, 1), write(31, 7, 2), write(32, 5, 3))),
			"a resource that checks fences accepts nothing older"},
		{"an update is lost", concat(hold("a", 5, 10, 20), hold("b", 7, 30, 40), ops(write(11, 5, 1), write(31, 7, 1))), "no update under a lock is lost"},
		{"a write of nobody", concat(hold("a", 5, 10, 20), ops(write(11, 6, 1))), "every fence is a holder's"},
	})
}

func TestElections(t *testing.T) {
	leads := func(f, from, to int64, value string) []history.Op {
		h := hold("a", f, from, to)
		for i := range h {
			h[i].Item = value
		}
		return h
	}
	sees := func(at, f int64, value string) history.Op {
		o := op("c", Observe, at, at, fence(f))
		o.Item = value
		return o
	}
	runCases(t, Elections, []testCase{
		{"observed", concat(leads(5, 10, 20, "a/1"), leads(7, 30, 40, "a/2"), ops(sees(15, 5, "a/1"), sees(16, 5, "a/1 again"), sees(25, 0, ""), sees(35, 7, "a/2"))), ""},
		{"two leaders of one fence", concat(leads(5, 10, 20, "a/1"), ops(sees(15, 5, "b/1"))), "there is one leader a fence"},
		{"back to an older one", concat(leads(5, 10, 20, "a/1"), leads(7, 30, 40, "a/2"), ops(sees(35, 7, "a/2"), sees(36, 5, "a/1"))), "an observer never goes back to an older leader"},
		{"two leaders at a time", concat(hold("a", 5, 10, 50), hold("b", 7, 20, 30)), "fences strictly grow, and nobody holds after the next one does"},
	})
}

func TestSemaphore(t *testing.T) {
	of := func(weight int64, h []history.Op) []history.Op {
		for i := range h {
			h[i].N = weight
		}
		return h
	}
	const above = "a semaphore is never above its limit"
	runCases(t, func(h []history.Op) Verdict { return Semaphore(h, func(string) int64 { return 3 }) }, []testCase{
		{"full", concat(hold("a", 5, 10, 50), hold("b", 7, 20, 50), hold("a", 9, 20, 50)), ""},
		{"one too many", concat(hold("a", 5, 10, 50), hold("b", 7, 20, 50), hold("a", 9, 20, 50), hold("c", 10, 30, 40)), above},
		{"one too many, but of another", concat(hold("a", 5, 10, 50), hold("b", 7, 20, 50), hold("a", 9, 20, 50), ops(op("c", Acquire, 30, 31, name("y")))), ""},
		{"too heavy", concat(of(2, hold("a", 5, 10, 50)), of(2, hold("b", 7, 20, 50))), above},
		{"the next comes while the last may go", concat(of(3, hold("a", 5, 10, 50)), of(3, hold("b", 7, 50, 70))), ""},
		{"full after the limit was raised", concat(hold("a", 5, 10, 50), hold("b", 7, 20, 50), hold("a", 9, 20, 50), hold("c", 10, 30, 40), ops(op("a", Limit, 1, 2, n(4)))), ""},
		{"one too many after it was lowered", concat(hold("a", 5, 10, 50), hold("b", 7, 20, 50), hold("c", 10, 30, 40), ops(op("a", Limit, 21, 22, n(2)))), above},
		{"it was lowered later", concat(hold("a", 5, 10, 50), hold("b", 7, 20, 50), hold("c", 10, 30, 40), ops(op("a", Limit, 31, 32, n(2)))), ""},
		{"perhaps it was raised", concat(hold("a", 5, 10, 50), hold("b", 7, 20, 50), hold("a", 9, 20, 50), hold("c", 10, 30, 40), ops(op("a", Limit, 1, 2, n(4), result(history.Unknown)))), ""},
		{"perhaps it was raised, and surely lowered since", concat(hold("a", 5, 10, 50), hold("b", 7, 20, 50), hold("a", 9, 20, 50), hold("c", 10, 30, 40),
			ops(op("a", Limit, 1, 2, n(4), result(history.Unknown)), op("a", Limit, 3, 4, n(3)))), above},
		{"whoever is killed holds no more", concat(ops(op("a", Acquire, 1, 2, fence(5), n(3)), op("a", Release, 9, 0, fence(5), pending)), of(3, hold("b", 7, 50, 70))), ""},
		{"two permits of one fence", concat(hold("a", 5, 10, 20), hold("b", 5, 30, 40)), "every holder has a fence of its own"},
	})
}

func TestQueue(t *testing.T) {
	about := func(what string, o history.Op) history.Op { o.Item = what; return o }
	// one returns the history of an item: enqueued, taken at the fence, settled.
	one := func(queue, what string, from, f int64) []history.Op {
		return ops(about(what, op("a", Enqueue, from, from+1, name(queue))),
			about(what, op("b", Deliver, from+2, from+2, name(queue), fence(f))),
			about(what, op("b", Settle, from+3, from+4, name(queue), fence(f))))
	}
	again := func(queue, what string, at, f int64) history.Op {
		return about(what, op("c", Deliver, at, at, name(queue), fence(f)))
	}
	settle := func(what string, at, f int64, more ...func(*history.Op)) history.Op {
		return about(what, op("c", Settle, at, at+1, append(more, fence(f))...))
	}
	enqueue := about("1", op("a", Enqueue, 1, 2))
	const (
		order = "items are delivered in the order of their commits"
		lost  = "what is acknowledged is delivered until it is settled"
	)
	if v := Queue(ops(enqueue)); len(v.Violations) > 0 {
		t.Errorf("nobody has emptied the queue, and yet: %v", v.Violations)
	}
	runCases(t, func(h []history.Op) Verdict { return Queue(append(h, op("a", QueuesDrained, 99, 99))) }, []testCase{
		{"one after another", concat(one("x", "1", 10, 5), one("x", "2", 20, 7)), ""},
		{"an acknowledged one is lost", ops(enqueue), lost},
		{"one that perhaps never was", ops(about("1", op("a", Enqueue, 1, 2, result(history.Unknown)))), ""},
		{"delivered, and then lost", ops(enqueue, again("x", "1", 3, 5), settle("1", 4, 5, result(history.No))), lost},
		{"delivered, and perhaps settled", ops(enqueue, again("x", "1", 3, 5), settle("1", 4, 5, result(history.Unknown))), ""},
		{"settled by who was killed then", ops(enqueue, again("x", "1", 3, 5), settle("1", 4, 5, pending)), ""},
		{"delivered again, and settled then", ops(enqueue, again("x", "1", 3, 5), settle("1", 8, 5, result(history.No)), again("x", "1", 6, 7), settle("1", 7, 7)), ""},
		{"a late handler", concat(one("x", "1", 10, 7), ops(again("x", "1", 90, 5))), ""},
		{"delivered after it was settled", concat(one("x", "1", 10, 5), ops(again("x", "1", 15, 7))), "what is settled is never delivered again"},
		{"settled twice", concat(one("x", "1", 10, 5), ops(settle("1", 15, 5))), "an item is settled once"},
		{"out of nowhere", ops(again("x", "1", 15, 7)), "only what was enqueued is delivered"},
		{"refused, and delivered", ops(about("1", op("a", Enqueue, 1, 2, result(history.No))), again("x", "1", 15, 7)), "only what was enqueued is delivered"},
		{"out of order, where nobody asked for it", concat(one("x", "1", 10, 7), one("x", "2", 20, 5)), ""},
		{"in order", concat(one("x#", "1", 10, 5), one("x#", "2", 20, 7)), ""},
		{"out of order", concat(one("x#", "1", 10, 7), one("x#", "2", 20, 5)), order},
		{"the first may have been committed late", concat(ops(about("1", op("a", Enqueue, 1, 2, name("x#"), result(history.Unknown))), again("x#", "1", 50, 9), about("1", op("c", Settle, 51, 52, name("x#"), fence(9)))), one("x#", "2", 20, 5)), ""},
		{"delivered before the one before was settled", concat(one("x#", "1", 10, 9), one("x#", "2", 20, 7), ops(again("x#", "1", 12, 5))), order},
	})
}
