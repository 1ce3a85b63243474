package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func value(s string) func(*history.Op)    { return func(o *history.Op) { o.Item = s } }
func items(s ...string) func(*history.Op) { return func(o *history.Op) { o.Items = s } }
func by(client int) func(*history.Op)     { return func(o *history.Op) { o.Client = client } }
func unknown(o *history.Op)               { o.Result, o.N = history.Unknown, 0 }
func put(call, end, rev int64, v string, more ...func(*history.Op)) history.Op {
	return op("a", Put, call, end, append([]func(*history.Op){n(rev), value(v)}, more...)...)
}
func get(call, end, rev, wrote int64, v string) history.Op {
	return op("b", Get, call, end, n(rev), fence(wrote), value(v))
}

// watch returns a watch that starts at from. Each response is a list of events.
func watch(client int, from int64, answers ...[]string) []history.Op {
	h := ops(op("w", Watch, 1, 1, by(client), n(from)))
	for i, events := range answers {
		rev, _, _ := parseEvent(events[len(events)-1])
		h = append(h, op("w", WatchResponse, 100+int64(i), 100+int64(i), by(client), n(rev), items(events...)))
	}
	return h
}

func TestKV(t *testing.T) {
	const linear = "reads and writes of a key are strictly serializable"
	swap := func(call, end, rev int64, was, v string, more ...func(*history.Op)) history.Op {
		return op("c", Swap, call, end, append([]func(*history.Op){n(rev), items(was), value(v)}, more...)...)
	}
	runCases(t, KV, []testCase{
		{"read what was written", ops(put(1, 2, 5, "1"), get(3, 4, 5, 5, "1")), ""},
		{"read during a write", ops(put(1, 9, 5, "1"), get(3, 4, 4, 0, ""), get(5, 6, 5, 5, "1")), ""},
		{"a stale read", ops(put(1, 2, 5, "1"), put(3, 4, 6, "2"), get(5, 6, 6, 5, "1")), linear},
		{"a read from a member that is behind", ops(put(1, 2, 5, "1"), put(3, 4, 6, "2"), get(5, 6, 5, 5, "1")), linear},
		{"a lost write", ops(put(1, 2, 5, "1"), get(5, 6, 6, 0, "")), linear},
		{"one write of two has the revision of both", ops(put(1, 2, 5, "1"), put(3, 4, 5, "2")), linear},
		{"back and forth", ops(put(1, 9, 5, "1"), put(1, 9, 6, "2"), get(2, 3, 6, 6, "2"), get(4, 5, 6, 5, "1")), linear},
		{"perhaps written, and read", ops(put(1, 2, 5, "1"), put(3, 4, 0, "2", unknown), get(5, 6, 6, 6, "2")), ""},
		{"perhaps written, and read much later", ops(put(1, 2, 5, "1"), put(3, 4, 0, "2", unknown), get(5, 6, 5, 5, "1"), get(7, 8, 6, 6, "2")), ""},
		{"perhaps written, read, and gone", ops(put(1, 2, 5, "1"), put(3, 4, 0, "2", unknown), get(5, 6, 6, 6, "2"), get(7, 8, 6, 5, "1")), linear},
		{"written by who was killed", ops(put(3, 0, 0, "2", pending), get(5, 6, 6, 6, "2")), ""},
		{"deleted", ops(put(1, 2, 5, "1"), op("a", Delete, 3, 4, n(6), live), get(5, 6, 6, 0, "")), ""},
		{"deleted, and still there", ops(put(1, 2, 5, "1"), op("a", Delete, 3, 4, n(6), live), get(5, 6, 6, 5, "1")), linear},
		{"deleted, says who found nothing", ops(put(1, 2, 5, "1"), op("a", Delete, 3, 4, n(5))), linear},
		{"swapped", ops(put(1, 2, 5, "1"), swap(3, 4, 6, "1", "2", live), get(5, 6, 6, 6, "2")), ""},
		{"not swapped, as it was another", ops(put(1, 2, 5, "1"), swap(3, 4, 5, "0", "2"), get(5, 6, 5, 5, "1")), ""},
		{"swapped although it was another", ops(put(1, 2, 5, "1"), swap(3, 4, 6, "0", "2", live)), linear},
		{"two swaps of one value", ops(put(1, 2, 5, "1"), swap(3, 9, 6, "1", "2", live), swap(3, 9, 7, "1", "3", live)), linear},
		{"two keys at once", ops(op("a", Txn, 1, 2, n(5), value("1"), items("y")), get(3, 4, 5, 5, "1"), op("b", Get, 3, 4, n(5), fence(5), value("1"), name("y"))), ""},
		{"one of two keys", ops(op("a", Txn, 1, 2, n(5), value("1"), items("y")), op("b", Get, 3, 4, n(5), name("y"))), linear},
		{"an error that no fault explains", ops(put(1, 2, 0, "1", result(history.Wrong))), "every error is explained by a fault"},
	})
}

func TestWatch(t *testing.T) {
	const (
		once  = "a watch sees each event once"
		order = "a watch sees events in the order of their revisions"
		kept  = "what is acknowledged is there for good"
		end   = "in the end there is what was seen to happen"
	)
	e := func(events ...string) []string { return events }
	whole := func(rev int64, events ...string) history.Op {
		return op("a", FullRead, 500, 500, n(rev), items(events...))
	}
	all := watch(0, 5, e("5 x 1"), e("6 x 2", "6 y 2"), e("7 x"))
	runCases(t, KV, []testCase{
		{"all that was", all, ""},
		{"again, in one answer", concat(all, watch(1, 5, e("5 x 1", "6 x 2", "6 y 2", "7 x"))), ""},
		{"from the middle", concat(all, watch(1, 6, e("6 x 2", "6 y 2"))), ""},
		{"the same event twice", watch(0, 5, e("5 x 1"), e("5 x 1")), once},
		{"twice in one answer", watch(0, 5, e("5 x 1", "5 x 1")), once},
		{"out of order", watch(0, 5, e("6 x 2"), e("5 x 1")), order},
		{"from before its beginning", watch(0, 5, e("4 x 2")), order},
		{"a revision in two parts", watch(0, 5, e("6 x 2"), e("6 y 2")), ruleRevisionAtomic},
		{"a part of a revision", concat(all, watch(1, 5, e("5 x 1"), e("6 x 2"), e("7 x"))), ruleRevisionAtomic},
		{"one left out", concat(all, watch(1, 5, e("5 x 1"), e("7 x"))), ruleWatchComplete},
		{"one left out where it resumes", concat(all, watch(1, 5, e("6 x 2", "6 y 2"))), ruleWatchComplete},
		{"another value", concat(all, watch(1, 5, e("5 x 9"))), "all watches see the same"},
		{"an acknowledged write is seen", concat(all, ops(put(1, 2, 5, "1"))), ""},
		{"an acknowledged write that nobody saw", concat(watch(0, 5, e("5 y 1"), e("7 y 2")), ops(put(1, 2, 6, "3"))), kept},
		{"a write after all watches", concat(watch(0, 5, e("5 y 1"), e("7 y 2")), ops(put(1, 2, 8, "3"))), ""},
		{"perhaps written, and nobody saw it", concat(watch(0, 5, e("5 x 1"), e("7 y 2")), ops(put(2, 3, 0, "3", unknown), get(4, 5, 6, 6, "3"))), "reads and writes of a key are strictly serializable"},
		{"in the end", concat(all, ops(whole(7, "6 y 2"))), ""},
		{"in the end, with what is older than all watches", concat(all, ops(whole(7, "6 y 2", "3 z 1"))), ""},
		{"in the end one is gone, perhaps deleted while nobody watched", concat(watch(0, 5, e("5 x 1")), watch(1, 9, e("9 y 2")), ops(whole(9, "9 y 2"))), ""},
		{"in the end one is lost", concat(all, ops(whole(7))), end},
		{"in the end one is back", concat(all, ops(whole(7, "6 x 2", "6 y 2"))), end},
	})
}
