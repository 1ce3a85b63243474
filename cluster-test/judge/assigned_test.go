package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestAssigned(t *testing.T) {
	const (
		one   = "one instance at a time works on a key"
		moves = "a key moves to the instance that Assign names"
		goes  = "every key is worked on"
		even  = "no instance has two keys more than another"
	)
	tends := func(process string, at, f int64, more ...func(*history.Op)) history.Op {
		return op(process, KeyWork, at, at, append(more, fence(f))...)
	}
	other, lost := result(history.No), result(history.No)
	outage := op("rig", Fault, 5000, 6000, value("power cut"), items("a", "b"))
	runCases(t, Assigned, []testCase{
		{"one after another", ops(op("a", RunAssigned, 0, 30), op("a", Lead, 1, 10), op("b", Lead, 10, 20), op("a", Lead, 20, 29)), ""},
		{"two at a time", ops(op("a", Lead, 0, 10), op("b", Lead, 5, 20)), one},
		{"two at a time, of which one had lost its lock", ops(op("a", Lead, 0, 10, lost), op("b", Lead, 5, 20)), ""},
		{"two keys", ops(op("a", Lead, 0, 10), op("b", Lead, 5, 20, name("y"))), ""},
		{"work outlives its instance", ops(op("a", RunAssigned, 0, 30), op("a", Lead, 1, 31)), "RunAssigned returns when all calls of work have returned"},
		{"it dies with its process", ops(op("a", RunAssigned, 0, 0, pending), op("a", Lead, 1, 0, pending)), ""},
		{"a key moves", ops(tends("a", 0, 5), tends("a", 100, 5, other), tends("a", 2000, 5, other), tends("b", 2200, 7)), ""},
		{"it moves back", ops(tends("a", 0, 5, other), tends("a", 1900, 5), tends("a", 2100, 5, other)), ""},
		{"it does not move", ops(tends("a", 0, 5), tends("a", 100, 5, other), tends("a", 2200, 5, other)), moves},
		{"it does not move during a pause", ops(tends("a", 100, 5, other), op("a", Stall, 110, 9000), tends("a", 9001, 5, other)), ""},
		{"it does not move after a pause", ops(tends("a", 100, 5, other), op("a", Stall, 110, 9000), tends("a", 9500, 5, other)), moves},
		{"nobody works on it for long", ops(tends("a", 0, 5), tends("b", 46_000, 7)), goes},
		{"nobody works on it during an outage", ops(tends("a", 0, 5), outage, tends("b", 46_000, 7)), ""},
		{"even shares", ops(op("a", Assignment, 90, 90, items("a", "b", "a", "b", "b"), n(2)), op("a", Assignment, 95, 95, items("a", "b"), n(5))), ""},
		{"two keys more", ops(op("a", Assignment, 90, 90, items("a", "b", "a", "a"), n(2))), even},
		{"an instance without a key", ops(op("a", Assignment, 90, 90, items("a", "a"), n(2))), even},
		{"nothing is left", ops(op("a", Leftovers, 90, 90)), ""},
		{"a lock is left", ops(op("a", Leftovers, 90, 90, items("assigned/1"))), "nothing is left over"},
		{"what is wrong with a lock", concat(hold("a", 7, 10, 20), hold("b", 5, 30, 40)), "fences strictly grow, and nobody holds after the next one does"},
	})
}
