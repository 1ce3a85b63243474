package judge

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

// A scenario is 90 seconds of the node n1, with a cause from second 5 to second 45.
type scenario struct {
	cause, victim string
	fails         []string // the probes that fail meanwhile
	// From second 15 to this one the node has the problem code, and claims that the things in current are current.
	until         int64
	code, current string
	out           bool // n2 applies nothing meanwhile
	more          []history.Op
}

const allHealthy = Readyz + "," + SiteHealthy

func (s scenario) history() []history.Op {
	h := ops(op("plan", Recovered, 1, 1), op("plan", Cause, 5000, 45_000, value(s.cause), name(cmp.Or(s.victim, "n1")), items(cmp.Or(s.victim, "n1"))), op("plan", Recovered, 46_000, 46_000))
	for at := int64(-60); at < 90; at++ {
		during := at >= 5 && at < 45
		for _, try := range []string{ProbeRead, ProbeWrite, ProbeLock} {
			o := op("n1.1", Probe, at*1000, at*1000+2, name(try))
			if during && slices.Contains(s.fails, try) {
				o.Result = history.No
			}
			h = append(h, o)
		}
		sample := op("n1.1", StatusSample, at*1000, at*1000+1, name("n1 n2"), value(allHealthy), n(100+at), live)
		if at >= 15 && at < s.until {
			sample.Item = s.current
			sample.Live = s.code == ""
			sample.Items = strings.Fields(s.code)
		}
		h = append(h, sample)
		if !during || !s.out {
			h = append(h, op("n2.1", StatusSample, at*1000, at*1000+1, name("n1"), value(allHealthy), n(100+at), live))
		}
	}
	h[0].Call, h[0].Return = -60e9, -60e9 // the first boot is long over
	for i := range h {
		h[i].Call, h[i].Return = h[i].Call+61e9, h[i].Return+61e9
	}
	return append(h, s.more...)
}

func TestStatus(t *testing.T) {
	const (
		names   = "a node whose calls fail names the cause"
		blames  = "a problem names a cause that the plan has"
		machine = "a problem names the machine that has its cause"
	)
	missing := func(who string) []history.Op {
		return ops(op("n1.1", ProblemReported, 80_000, 80_000, name("voter-missing"), text(who+" does not answer")))
	}
	both, writes := []string{ProbeRead, ProbeWrite}, []string{ProbeWrite}
	runCases(t, Status, []testCase{
		{"cut off", scenario{cause: Cut, fails: both, until: 45, code: "no-quorum"}.history(), ""},
		{"full", scenario{cause: DiskLow, fails: writes, until: 74, code: "space-low", current: Readyz}.history(), ""},
		{"silent", scenario{cause: Cut, fails: both, until: 30}.history(), names + `; no node is "in order" while its calls fail; without a majority nothing passes for current`},
		{"silent amid other faults", scenario{cause: BadLink, fails: writes}.history(), `no node is "in order" while its calls fail`},
		{"another cause", scenario{cause: DiskLow, fails: writes, until: 45, code: "no-quorum", current: Readyz}.history(), names},
		{"a cause that the plan lacks", scenario{cause: Cut, until: 45, code: "data-corrupt"}.history(), blames},
		{"a command blames damage", scenario{cause: DiskFull, more: ops(op("plan", ProblemReported, 80_000, 80_000, name("damaged")))}.history(), blames},
		{"a cut is no overload", scenario{cause: Cut, until: 45, code: "overloaded"}.history(), blames},
		{"slow after another's cut", scenario{cause: Cut, victim: "n2", until: 45, code: "member-slow"}.history(), blames},
		{"a start without descriptors", scenario{cause: NoDescriptors, until: 45, code: "too-many-files"}.history(), ""},
		{"damage takes no descriptors", scenario{cause: Corruption, until: 45, code: "too-many-files"}.history(), blames},
		{"a code without a row", scenario{cause: Cut, until: 45, code: "name-twice"}.history(), blames},
		{"another's damage", scenario{cause: Corruption, victim: "n2", until: 45, code: "data-damaged"}.history(), machine},
		{"the right one is missed", scenario{cause: Down, victim: "n2", more: missing("n2")}.history(), ""},
		{"the wrong one is missed", scenario{cause: Down, victim: "n2", more: missing("n3")}.history(), machine},
		{"left at the end", ops(op("plan", FinalStatus, 1, 1, items("no-quorum"))), ruleProblemClears},
		{"DNS without mark", scenario{cause: Cut, fails: writes, until: 45, code: "no-quorum", current: "DNS"}.history(), "without a majority nothing passes for current"},
		{"unready", scenario{cause: DiskLow, fails: writes, until: 45, code: "space-low"}.history(), "busy or full does not make a node unready"},
		{"for ever", scenario{cause: DiskLow, fails: writes, until: 99, code: "space-low", current: Readyz}.history(), "no problem outlasts its fault"},
		{"a voter is out, and missed", scenario{cause: Down, victim: "n2", out: true, until: 45, code: "voter-missing", current: Readyz}.history(), ""},
		{"a voter is out unseen", scenario{cause: Corruption, victim: "n2", out: true}.history(), `no node is "in order" while a voter is out`},
	})
}

func TestCorruptValueNeedsFlip(t *testing.T) {
	after := func(fault string) []history.Op {
		return ops(op("plan", Cause, 5000, 9000, value(Corruption), text(fault), name("n1")), op("n1", ProblemReported, 6000, 6000, name(ValueCorrupt)))
	}
	runCases(t, Status, []testCase{
		{"a flipped bit", after(Flip), ""},
		{"a rollback", after("set back"), "no value is called corrupt without a flipped bit"},
	})
}

func TestFlipFailsSnapshots(t *testing.T) {
	const blames = "a problem names a cause that the plan has"
	shown := func(victim, why string) []history.Op {
		h := ops(op("plan", Cause, 5000, 9000, value(Corruption), text(Flip), name(victim)), op("plan", Recovered, 10_000, 10_000))
		for at := int64(60_000); at < 70_000; at += 1000 {
			h = append(h, op("n1.1", StatusSample, at, at+1, items("snapshot-failed"), text(why)))
		}
		return h
	}
	runCases(t, Status, []testCase{
		{"the bit is still there", shown("n1", "the member's data is corrupt"), ""},
		{"another reason", shown("n1", "the disk is full"), blames + "; " + ruleProblemClears},
		{"another machine's bit", shown("n2", "the member's data is corrupt"), blames + "; " + ruleProblemClears},
	})
}

func TestFullDatabaseAcrossOutage(t *testing.T) {
	const blames = "a problem names a cause that the plan has"
	shown := func(down string, from, at int64) []history.Op {
		return ops(
			op("plan", Cause, 5000, 9000, value(DatabaseFull), name("n1"), items("n1")), op("plan", Recovered, 10_000, 10_000),
			op("plan", Cause, from, 99_000, value(Down), name(down), items(down)), op("plan", Recovered, 100_000, 100_000),
			op("n1.1", ProblemReported, at, at, name("quota-exceeded")),
		)
	}
	runCases(t, Status, []testCase{
		{"the cluster has worked for 29 s", shown("n1", 20_000, 119_000), ""},
		{"it has worked for 31 s", shown("n1", 20_000, 121_000), blames},
		{"the outage came too late", shown("n1", 41_000, 100_000), blames},
		{"another machine was down", shown("n2", 20_000, 100_000), blames},
	})
}

// proxyNodeSamples returns the status samples of the proxy node n3, which is unhealthy from second 5 to second 45.
func proxyNodeSamples(voters, code string, fails bool) (h []history.Op) {
	for at := int64(61); at < 140; at++ {
		sample, try := op("n3.1", StatusSample, at*1000, at*1000+1, name(voters), value(allHealthy), live), op("n3.1", Probe, at*1000, at*1000+2, name("queue"))
		if at >= 66 && at < 106 {
			sample.Item = Readyz
			sample.Live = false
			sample.Items = strings.Fields(code)
			if fails {
				try.Result = history.No
			}
		}
		h = append(h, sample, try)
	}
	return h
}

func TestSiteStatus(t *testing.T) {
	const problem, calls = `no machine is "in order" while another has a problem`, `no machine is "in order" while the calls of another fail`
	silent := scenario{cause: BadLink, victim: "n3"}
	shown := scenario{cause: BadLink, victim: "n3", until: 45, current: Readyz}
	with := func(s scenario, more []history.Op) []history.Op { return append(s.history(), more...) }
	stale := shown
	stale.until = 99
	runCases(t, Status, []testCase{
		{"another's problem is not shown", with(silent, proxyNodeSamples("n1 n2", "callback-hung", false)), problem},
		{"another's queue stands still", with(silent, proxyNodeSamples("n1 n2", "", true)), calls},
		{"both are shown", with(shown, proxyNodeSamples("n1 n2", "callback-hung", true)), ""},
		{"it is of another cluster", with(silent, proxyNodeSamples("n2", "callback-hung", true)), ""},
		{"it has left", with(scenario{cause: Operator, victim: "n3"}, proxyNodeSamples("n1 n2", "left", true)), ""},
		{"it is shown for ever", with(stale, proxyNodeSamples("n1 n2", "callback-hung", false)), "no problem outlasts its fault"},
	})
}

// A machine without a member learns of a stalled voter from the members. A member must see that by itself.
func TestVoterOutOnProxyNode(t *testing.T) {
	const out = `no node is "in order" while a voter is out`
	beside := func(applied int64, shown, current string) []history.Op {
		h := scenario{cause: SlowDisk, victim: "n2", out: true, until: 45, code: "voter-stalled", current: Readyz}.history()
		for at := int64(66); at < 106; at++ { // while the cause lasts
			h = append(h, op("n5.1", StatusSample, at*1000, at*1000+1, name("n2"), value(current), text(shown), n(applied), live))
		}
		return h
	}
	runCases(t, Status, []testCase{
		{"it shows the members' problem", beside(0, "On n1: voter-stalled. ", Readyz), ""},
		{"it shows another problem", beside(0, "On n1: voters-even. ", Readyz), out},
		{"its headline is in order", beside(0, "On n1: voter-stalled. ", allHealthy), out},
		{"it has a member", beside(7, "On n1: voter-stalled. ", Readyz), out},
	})
}

func TestProgress(t *testing.T) {
	exit := func(more ...func(*history.Op)) []history.Op { return ops(op("n1.1", Exit, 80_000, 80_000, more...)) }
	flippedWAL := op("plan", SoleWALFlipped, 1, 1, name("n1"))
	runCases(t, Progress, []testCase{
		{"its own fault", scenario{cause: Cut, fails: []string{ProbeRead}}.history(), ""},
		{"another's fault", scenario{cause: Down, victim: "n2", fails: []string{ProbeRead}}.history(), "calls go on while a minority of other machines fails"},
		{"a wrong clock", scenario{cause: WrongClock, fails: []string{ProbeWrite}}.history(), "calls go on while a minority of other machines fails"},
		{"full, and no writes", scenario{cause: DiskLow, fails: []string{ProbeWrite}}.history(), ""},
		{"the majority ends with a full disk", append(scenario{cause: DiskLow}.history(), exit(func(o *history.Op) { o.Item = NeededForQuorum })...), "with full storage, deletes and locks go on"},
		{"full, and no locks", scenario{cause: DiskLow, fails: []string{ProbeLock}}.history(), "with full storage, deletes and locks go on"},
		{"it ends with its disk", scenario{cause: BrokenDisk, more: exit()}.history(), ""},
		{"it ends with a cut", scenario{cause: Cut, more: exit()}.history(), "a node ends only if its machine leaves it no choice"},
		{"it ends with another's damage", scenario{cause: Corruption, victim: "n2", more: exit()}.history(), "a node ends only if its machine leaves it no choice"},
		{"it asks for a WAL recovery", append(ops(flippedWAL), exit(text("run peer snapshot restore"))...), ""},
		{"it ends without advice", append(ops(flippedWAL), exit()...), "a node ends only if its machine leaves it no choice"},
		{"it asks without a cause", exit(text("run peer snapshot restore")), "a node ends only if its machine leaves it no choice"},
		{"it panics", scenario{cause: Corruption, more: exit(live)}.history(), "no process panics"},
		{"one box stops at a flipped value", ops(op("plan", Flipped, 1, 0, name("n1"), live), op("n1.1", NotRecovered, 2, 2)), ""},
		{"another machine stops", ops(op("plan", Flipped, 1, 0, name("n1"), live), op("n2.1", NotRecovered, 2, 2)), "with all faults over everything goes on"},
		{"it stays stuck", scenario{cause: Cut, more: ops(op("plan", NotRecovered, 200_000, 200_000))}.history(), "with all faults over everything goes on"},
	})
}

func TestAdvice(t *testing.T) {
	for rule, last := range map[string]history.Op{
		"":                                     {Kind: ProblemCleared, Result: history.OK},
		"a printed command works as it stands": {Kind: AdviceFollowed, Result: history.No},
		"who follows the advice ends the problem": {Kind: ProblemCleared, Result: history.No},
	} {
		v := Advice([]history.Op{{Kind: AdviceShown, Result: history.OK}, last})
		if len(v.Violations) != min(len(rule), 1) || (rule != "" && v.Violations[0].Rule != rule) {
			t.Errorf("%v, want %q", v.Violations, rule)
		}
	}
}
