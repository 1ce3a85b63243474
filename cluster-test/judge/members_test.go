package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestMembers(t *testing.T) {
	sample := func(at int64, cluster string, voters ...string) history.Op {
		return op("a", Voters, at, at+1, value(cluster), items(voters...))
	}
	sum := func(member string, rev, compacted int64, hash string) history.Op {
		return op("a", Hash, 50, 50, name(member), n(rev), fence(compacted), value(hash))
	}
	calm := func(at int64, members ...string) history.Op { return op("rig", Recovered, at, at, items(members...)) }
	fault := func(process, kind string, from, to int64) history.Op {
		return op("plan", Cause, from, to, name(process), value(kind), items(process))
	}
	formed := ops(calm(0, MemberOf("a", "1"), MemberOf("b", "2")), sample(1, "c", "1", "2"), sample(3, "c", "1", "2"), sample(5, "c", "1", "2"))
	replaced := ops(sample(8, "c", "1"), sample(10, "c", "1", "3"), calm(12, MemberOf("a", "1"), MemberOf("b", "3")))
	runCases(t, Members, []testCase{
		{"one cluster", formed, ""},
		{"it grows", ops(sample(1, "c", "1"), sample(3, "c", "1", "2")), ""},
		{"another cluster", concat(formed, ops(sample(7, "d", "1", "2"))), "there is one cluster, ever"},
		{"a lost disk", concat(formed, ops(fault("b.1", Corruption, 6, 7)), replaced), ""},
		{"a lost disk, and then nothing", concat(formed, ops(fault("b.1", Corruption, 6, 7)), replaced, ops(sample(20, "c", "1"))), ruleMemberKept},
		{"a pause", concat(formed, ops(fault("b.1", Down, 6, 7)), replaced), ruleMemberKept},
		{"another one's disk", concat(formed, ops(fault("a.1", Corruption, 6, 7)), replaced), ruleMemberKept},
		{"all lose their disks", concat(formed, ops(op("plan", Cause, 6, 7, name("a"), value(Operator), items("a", "b"))), replaced), ""},
		{"it goes before it is asked to", concat(formed, ops(fault("b.1", Operator, 10, 11)), replaced), ruleMemberKept},
		{"another member with an old vote", concat(formed, ops(calm(12, MemberOf("a", "1"), MemberOf("b", "3")))), ruleMemberKept},
		{"no majority for a minute", concat(formed, ops(sample(61_000, "c", "1", "2"))), "no change of members stops the cluster"},
		{"equal data", concat(formed, ops(sum("1", 9, 3, "x"), sum("2", 9, 3, "x"))), ""},
		{"compacted in between", concat(formed, ops(sum("1", 9, 3, "x"), sum("2", 9, 4, "y"))), ""},
		{"other data", concat(formed, ops(sum("1", 9, 3, "x"), sum("2", 9, 3, "y"))), "all members have the same data"},
		{"a served machine gets a member", concat(formed, ops(calm(6, MemberOf("c", "")), calm(7, MemberOf("c", "3")))), ""},
		{"a member becomes a served machine", concat(formed, ops(calm(7, MemberOf("b", "")))), ruleMemberKept},
		{"a write beside a slow client", concat(formed, ops(op("rig", WriteDuringStall, 7, 8))), ""},
		{"no write beside a slow client", concat(formed, ops(op("rig", WriteDuringStall, 7, 8, result(history.No)))), "no client holds up the others"},
	})
}
