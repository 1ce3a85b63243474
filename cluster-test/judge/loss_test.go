package judge

import (
	"testing"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

func text(s string) func(*history.Op) { return func(o *history.Op) { o.Error = s } }

// lossOps returns a loss from 200 to 210 ms, which keeps what had ended before 100 ms.
func lossOps(more ...func(*history.Op)) []history.Op {
	return ops(op("w", WriteAcked, 100, 101, n(50)), op("w", WriteAcked, 190, 191, n(90)), op("plan", Loss, 200, 210, append(more, n(50))...))
}

func acrossLosses(check func([]history.Op) Verdict) func([]history.Op) Verdict {
	return func(h []history.Op) Verdict {
		v, _, _ := AcrossLosses(h, "recipe", check)
		return v
	}
}

func TestLocksAcrossLosses(t *testing.T) {
	const order = "fences strictly grow, and nobody holds after the next one does"
	two := concat(hold("n1.1", 70, 300, 350), hold("n2.1", 71, 320, 330))
	flipped := func(machine, recipe string, until int64) []history.Op {
		return ops(op("plan", Flipped, 1, until, name(machine), items(recipe)))
	}
	runCases(t, acrossLosses(Locks), []testCase{
		{"a restore lowers a fence", concat(hold("a", 80, 150, 160), lossOps(), hold("b", 60, 300, 310)), order},
		{"a set-back may", concat(hold("a", 80, 150, 160), lossOps(live), hold("b", 60, 300, 310)), ""},
		{"but not below what came back", concat(hold("a", 40, 50, 60), lossOps(live), hold("b", 30, 300, 310)), order},
		{"two holders before it", concat(hold("a", 70, 120, 180), hold("b", 71, 130, 140), lossOps(live)), order},
		{"two holders after it", concat(lossOps(live), two), order},
		{"a counter goes on", concat(lossOps(live), hold("b", 60, 300, 310), ops(write(301, 60, 8), write(302, 60, 9))), ""},
		{"and loses an update", concat(lossOps(live), hold("b", 60, 300, 310), ops(write(301, 60, 8), write(302, 60, 8))), "no update under a lock is lost"},
		{"a bit in its key", concat(flipped("n1", "recipe", 400), two), ""},
		{"on another machine", concat(flipped("n3", "recipe", 400), two), order},
		{"in another key", concat(flipped("n1", "queue", 400), two), order},
		{"long healed", concat(flipped("n1", "recipe", 200), two), order},
	})
}

// A process without quorum loads a setting from its own member, and shows it until it reaches the cluster.
func TestSettingsAcrossLosses(t *testing.T) {
	read := func(at int64, r func(*history.Op)) history.Op { return op("old", Probe, at, at+1, name(ProbeRead), r) }
	failed, worked := result(history.No), result(history.OK)
	branch := concat(lossOps(), ops(op("new", SettingChange, 300, 301, n(1), value("new"))))
	discarded := op("old", SettingRead, 400, 401, n(1), value("discarded"))
	runCases(t, acrossLosses(Settings), []testCase{
		{"it never had quorum", concat(ops(read(150, failed)), branch, ops(read(310, failed), read(320, failed), discarded)), ""},
		{"it has quorum again", concat(ops(read(150, failed)), branch, ops(read(310, worked), read(320, worked), discarded)), ruleConsecutiveVersions},
		{"it began after the loss", concat(branch, ops(read(310, failed), discarded)), ruleConsecutiveVersions},
	})
}

func TestQueueAcrossLosses(t *testing.T) {
	const lost, twice = "what is acknowledged is delivered until it is settled", "an item is settled once"
	put := func(at int64) []history.Op {
		return ops(op("a", Enqueue, at, at+1, value("i")), op("a", QueuesDrained, 900, 900))
	}
	done := func(at int64) []history.Op {
		return ops(op("a", Deliver, at, at, value("i"), fence(at)), op("a", Settle, at+1, at+2, value("i"), fence(at)))
	}
	runCases(t, acrossLosses(Queue), []testCase{
		{"newer than the snapshot", concat(put(150), lossOps()), ""},
		{"in the snapshot", concat(put(50), lossOps()), lost},
		{"after the restore", concat(lossOps(), put(300)), lost},
		{"a transaction spares queues", concat(put(150), lossOps(name(ByTransaction))), lost},
		{"it comes again", concat(put(50), done(150), lossOps(), done(300)), ""},
		{"though the snapshot has its end", concat(put(50), done(60), lossOps(), done(300)), twice},
	})
}

func TestKeysAcrossLosses(t *testing.T) {
	const rule = "a key comes back with the value that it had"
	before := concat(ops(op("a", Put, 10, 11, value("1"), n(2)), op("a", Put, 20, 21, value("2"), n(3)), op("a", Put, 150, 151, value("3"), n(60))), lossOps())
	get := func(at int64, v string) []history.Op { return ops(op("a", Get, at, at+1, value(v), n(100), fence(99))) }
	runCases(t, acrossLosses(KV), []testCase{
		{"as in the snapshot", concat(before, get(300, "2")), ""},
		{"older", concat(before, get(300, "1")), rule},
		{"empty", concat(before, get(300, "")), rule},
		{"missing in the end", concat(before, ops(op("a", FullRead, 300, 300, n(100)))), rule},
		{"now this, now that", concat(before, get(300, "2"), get(310, "3")), "reads and writes of a key are strictly serializable"},
	})
}

func TestCheckedShare(t *testing.T) {
	h := concat(ops(op("a", Enqueue, 1, 2)), lossOps(), ops(op("plan", Flipped, 205, 300, live), op("plan", WorkloadEnd, 1000, 1000), op("plan", FinalStatus, 2000, 2000)))
	if _, judged, worked := AcrossLosses(h, "recipe", Queue); judged != 900*time.Millisecond || worked != time.Second {
		t.Errorf("%v of %v", judged, worked)
	}
}

func TestData(t *testing.T) {
	const forGood, same = "what is acknowledged is there for good", "all members have the same data"
	stock := func(all ...string) []history.Op {
		return ops(op("a", WriteAcked, 1, 2, value("a/1"), n(5)), op("a", WriteAcked, 3, 4, value("a/2"), n(6)), op("a", FinalKeys, 90, 90, items(all...)))
	}
	first, second := "a/1="+ValueOf("a/1"), "a/2="+ValueOf("a/2")
	differ := func(kind string) []history.Op {
		return ops(op("a", kind, 90, 90, value("x")), op("b", kind, 90, 90, value("y")))
	}
	flip := func(key string) []history.Op { return ops(op("plan", Flipped, 5, 0, name("a"), text(key))) }
	runCases(t, Data, []testCase{
		{"all is there", stock(first, second), ""},
		{"one is lost", stock(first), forGood},
		{"one is empty", stock(first, "a/2="), "each key has the value that was written"},
		{"one is lost that was written after a restore", concat(stock(first), ops(op("plan", Loss, 1, 2))), forGood},
		{"one is newer than the snapshot", concat(stock(first), ops(op("plan", Loss, 5, 6, n(5)))), ""},
		{"and stays", concat(stock(first, second), ops(op("plan", Loss, 5, 6, n(5)))), ruleRestore},
		{"a machine still had it", concat(stock(first), ops(op("plan", Loss, 5, 6, n(6)))), "advice loses nothing that a machine still had, unless it says so"},
		{"a restore brings another value", ops(op("plan", Restored, 1, 1, items("old", "new"))), ruleRestore},
		{"kept data is gone", ops(op("plan", DataRetained, 1, 1, result(history.No))), "data that a node says it keeps stays on its disk"},
		{"a bit has flipped in it", concat(stock(first), flip("a/2")), ""},
		{"in another one", concat(stock(first), flip("a/1")), forGood},
		{"members differ", differ(Hash), same},
		{"a bit has flipped in an old revision", concat(differ(Hash), flip("")), ""},
		{"in a current value", concat(differ(ContentHash), flip("")), same},
		{"it was noticed, and is called solved", concat(differ(Hash), flip(""), ops(op("a", ProblemReported, 9, 9, name("data-corrupt")))), same},
		{"earlier damage was noticed", concat(differ(Hash), flip(""), ops(op("a", ProblemReported, 2, 2, name("data-damaged")))), ""},
	})
}

func TestHealing(t *testing.T) {
	after := func(cause string, more ...history.Op) []history.Op {
		return append(more, op("plan", Recovered, 1, 1), op("plan", Cause, 1000, 2000, value(cause)))
	}
	person, wrote := op("plan", AdviceShown, 60_000, 60_000, live), op("a", WriteAcked, 5000, 5001)
	heals, one := op("plan", HealingExpected, 999, 1001), op("plan", UnforkedRollback, 999, 1500)
	spent := op("plan", HealedToday, 60_000, 60_000)
	chooseSide := op("plan", AdviceShown, 60_000, 60_000, live, name("data-corrupt"))
	mismatch := op("a", ProblemReported, 50_000, 50_000, name("data-corrupt"))
	snapshot := func(on string, at int64) history.Op { return op("plan", RaftSnapshotInstalled, at, at, name(on)) }
	fork := op("plan", ForkMet, 3000, 9000, name("a"))
	conflict := func(on string) history.Op { return op(on, ProblemReported, 4000, 4000, name("history-conflict")) }
	runCases(t, Healing, []testCase{
		{"it heals", after(Corruption, heals), ""},
		{"it does not", after(Corruption, heals, person), "a member heals without a person"},
		{"it has healed today", after(Corruption, op("plan", Cause, 100, 200, value(Corruption)), op("plan", Recovered, 300, 300), heals, spent, person), ""},
		{"it only says so", after(Corruption, heals, spent, person), "a member heals without a person"},
		{"the others may share a fault", after(Corruption, heals, snapshot("b", 40_000), mismatch, chooseSide), ""},
		{"a snapshot before the corruption", after(Corruption, snapshot("b", 500), heals, mismatch, chooseSide), "a member heals without a person"},
		{"a snapshot after the mismatch", after(Corruption, heals, mismatch, snapshot("b", 55_000), chooseSide), "a member heals without a person"},
		{"its own snapshot", after(Corruption, heals, snapshot(heals.Name, 40_000), mismatch, chooseSide), "a member heals without a person"},
		{"a snapshot, and other advice", after(Corruption, heals, snapshot("b", 40_000), person), "a member heals without a person"},
		{"it need not", after(Corruption, person), ""},
		{"more damage meets it", after(Corruption, heals, op("plan", Cause, 3000, 4000, value(Corruption)), person), ""},
		{"a cut needs a person", after(Cut, person), "a site without damage recovers without a person"},
		{"the site returns", after(Corruption, one, wrote), ""},
		{"late", after(Corruption, one, op("a", WriteAcked, 17_000, 17_001)), ruleRollbackRecovers},
		{"in part", after(Corruption, one, wrote, person), ruleRollbackRecovers},
		{"a full disk", ops(op("plan", DiskFilled, 1, 1)), "healing does not fill the disk"},
		{"a refusal after a rollback", after(Corruption, op("plan", MemberRefused, 3000, 3000)), ""},
		{"before it", after(Corruption, op("plan", MemberRefused, 500, 500)), RuleNoRefusal},
		{"after a cut", after(Cut, op("plan", MemberRefused, 3000, 3000)), RuleNoRefusal},
		{"both sides report a fork", after(Corruption, fork, conflict("a"), conflict("b")), ""},
		{"only one does", after(Corruption, fork, conflict("a")), ruleForkReported},
	})
}

func TestLeases(t *testing.T) {
	const late, lost = "a dead holder's lock ends in its time", "no lock is lost without a fault"
	ttl, failed := n(int64(time.Second)), result(history.No)
	killed := func(victim string, leads bool, more ...history.Op) []history.Op {
		c := op("plan", Cause, 10_000, 30_000, value(Down), text("kill"), name(victim), items(victim))
		c.ID, c.Live = 1, leads
		return append(more, op("plan", Recovered, 1, 1), op("n1.1", Acquire, 9000, 9001, ttl, fence(5)), c, op("plan", Fault, 10_000, 30_000, name(victim)))
	}
	next := func(at int64) history.Op { return op("n2.1", Acquire, 9500, at, ttl, fence(7)) }
	runCases(t, Locks, []testCase{
		{"in time", killed("n1", false, next(11_100)), ""},
		{"late", killed("n1", false, next(12_000)), late},
		{"it led raft", killed("n1", true, next(14_000)), ""},
		{"never", killed("n1", true, op("n2.1", Acquire, 20_000, 21_000, ttl, failed)), late},
		{"the waiter has died", killed("n1", false, op("n2.1", Acquire, 5000, 0, ttl, pending)), ""},
		{"the holder lives", killed("n3", false, op("n1.1", Release, 11_990, 11_991, fence(5)), next(12_000)), ""},
		{"lost by its own fault", killed("n1", false, op("n1.1", HolderSample, 11_000, 11_000, fence(5), failed)), ""},
		{"lost by a follower's", killed("n3", false, op("n1.1", HolderSample, 11_000, 11_000, fence(5), failed)), lost},
	})
}

func TestExpiry(t *testing.T) {
	after := func(ms int64) []history.Op { return ops(op("plan", LockExpired, 1, 1+ms, n(int64(time.Second)))) }
	runCases(t, Expiry, []testCase{{"in time", after(900), ""}, {"late", after(1400), ruleExpiresOnTime}, {"early", after(500), ruleNoSpuriousLoss}})
	session := func(ms int64) []history.Op {
		return ops(op("plan", LockExpired, 1, 1+ms, n(int64(4*time.Second)), value(ZooKeeper)))
	}
	runCases(t, Expiry, []testCase{{"a session in time", session(6500), ""}, {"a late session", session(7000), ruleExpiresOnTime}})
}

func TestScheduleCatchUp(t *testing.T) {
	run := func(slot, at int64) history.Op {
		return op("a", ScheduleRun, at*1000, at*1000+1, n(1), fence(at), value(Slot(time.Unix(slot, 0))), items(Slot(time.Unix(at, 0))))
	}
	calm, stopped := op("plan", Recovered, 1, 1), op("plan", WorkloadEnd, 115_000, 115_000)
	runCases(t, Schedules, []testCase{
		{"the newest", ops(calm, run(100, 100), run(130, 130), run(131, 131)), ""},
		{"an interrupted one again", ops(calm, run(100, 100), run(100, 130), run(120, 131)), ""},
		{"an older one twice", ops(calm, run(110, 130), run(110, 131), run(120, 132)), "only the newest slot is made up for"},
		{"an older one too", ops(calm, run(100, 100), run(110, 130), run(120, 131)), "only the newest slot is made up for"},
		{"the one that waited when all runners stopped", ops(calm, run(100, 100), stopped, run(110, 130), run(120, 131)), ""},
		{"two older ones after that stop", ops(calm, stopped, run(100, 130), run(110, 131), run(120, 132)), "only the newest slot is made up for"},
	})
}
