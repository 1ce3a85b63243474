package judge

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

// A story is 90 seconds of the node n1, with a cause from second 5 to second 45.
type story struct {
	cause, victim string
	fails         []string // the tries that fail meanwhile
	// From second 15 to this one the node has the problem code, and lets current pass for current.
	until         int64
	code, current string
	out           bool // n2 applies nothing meanwhile
	more          []history.Op
}

const well = Readyz + "," + SiteWell

func (s story) history() []history.Op {
	h := ops(op("plan", Calm, 1, 1), op("plan", Cause, 5000, 45_000, value(s.cause), name(cmp.Or(s.victim, "n1")), items(cmp.Or(s.victim, "n1"))), op("plan", Calm, 46_000, 46_000))
	for at := int64(-60); at < 90; at++ {
		during := at >= 5 && at < 45
		for _, try := range []string{TryRead, TryWrite, TryLock} {
			o := op("n1.1", Try, at*1000, at*1000+2, name(try))
			if during && slices.Contains(s.fails, try) {
				o.Result = history.No
			}
			h = append(h, o)
		}
		look := op("n1.1", Said, at*1000, at*1000+1, name("n1 n2"), value(well), n(100+at), live)
		if at >= 15 && at < s.until {
			look.Item = s.current
			look.Live = s.code == ""
			look.Items = strings.Fields(s.code)
		}
		h = append(h, look)
		if !during || !s.out {
			h = append(h, op("n2.1", Said, at*1000, at*1000+1, name("n1"), value(well), n(100+at), live))
		}
	}
	h[0].Call, h[0].Return = -60e9, -60e9 // the first boot is long over
	for i := range h {
		h[i].Call, h[i].Return = h[i].Call+61e9, h[i].Return+61e9
	}
	return append(h, s.more...)
}

func TestTruth(t *testing.T) {
	const (
		names   = "a node whose calls fail names the cause"
		blames  = "a problem names a cause that the plan has"
		machine = "a problem names the machine that has its cause"
	)
	missing := func(who string) []history.Op {
		return ops(op("n1.1", Told, 80_000, 80_000, name("voter-missing"), text(who+" does not answer")))
	}
	both, writes := []string{TryRead, TryWrite}, []string{TryWrite}
	table(t, Truth, []row{
		{"cut off", story{cause: Cut, fails: both, until: 45, code: "no-quorum"}.history(), ""},
		{"full", story{cause: DiskLow, fails: writes, until: 74, code: "space-low", current: Readyz}.history(), ""},
		{"silent", story{cause: Cut, fails: both, until: 30}.history(), names + `; no node is "in order" while its calls fail; without a majority nothing passes for current`},
		{"silent amid other faults", story{cause: BadLink, fails: writes}.history(), `no node is "in order" while its calls fail`},
		{"another cause", story{cause: DiskLow, fails: writes, until: 45, code: "no-quorum", current: Readyz}.history(), names},
		{"a cause that the plan lacks", story{cause: Cut, until: 45, code: "data-corrupt"}.history(), blames},
		{"a command blames damage", story{cause: DiskFull, more: ops(op("plan", Told, 80_000, 80_000, name("damaged")))}.history(), blames},
		{"a cut is no overload", story{cause: Cut, until: 45, code: "overloaded"}.history(), blames},
		{"slow after another's cut", story{cause: Cut, victim: "n2", until: 45, code: "member-slow"}.history(), blames},
		{"a start without descriptors", story{cause: NoFiles, until: 45, code: "too-many-files"}.history(), ""},
		{"damage takes no descriptors", story{cause: Damage, until: 45, code: "too-many-files"}.history(), blames},
		{"a code without a row", story{cause: Cut, until: 45, code: "name-twice"}.history(), blames},
		{"another's damage", story{cause: Damage, victim: "n2", until: 45, code: "data-damaged"}.history(), machine},
		{"the right one is missed", story{cause: Down, victim: "n2", more: missing("n2")}.history(), ""},
		{"the wrong one is missed", story{cause: Down, victim: "n2", more: missing("n3")}.history(), machine},
		{"left at the end", ops(op("plan", LastWord, 1, 1, items("no-quorum"))), outlasts},
		{"DNS without mark", story{cause: Cut, fails: writes, until: 45, code: "no-quorum", current: "DNS"}.history(), "without a majority nothing passes for current"},
		{"unready", story{cause: DiskLow, fails: writes, until: 45, code: "space-low"}.history(), "busy or full does not make a node unready"},
		{"for ever", story{cause: DiskLow, fails: writes, until: 99, code: "space-low", current: Readyz}.history(), "no problem outlasts its fault"},
		{"a voter is out, and missed", story{cause: Down, victim: "n2", out: true, until: 45, code: "voter-missing", current: Readyz}.history(), ""},
		{"a voter is out unseen", story{cause: Damage, victim: "n2", out: true}.history(), `no node is "in order" while a voter is out`},
	})
}

func TestFullDatabaseAcrossOutage(t *testing.T) {
	const blames = "a problem names a cause that the plan has"
	shown := func(down string, from, at int64) []history.Op {
		return ops(
			op("plan", Cause, 5000, 9000, value(DatabaseFull), name("n1"), items("n1")), op("plan", Calm, 10_000, 10_000),
			op("plan", Cause, from, 99_000, value(Down), name(down), items(down)), op("plan", Calm, 100_000, 100_000),
			op("n1.1", Told, at, at, name("quota-exceeded")),
		)
	}
	table(t, Truth, []row{
		{"the cluster has worked for 29 s", shown("n1", 20_000, 119_000), ""},
		{"it has worked for 31 s", shown("n1", 20_000, 121_000), blames},
		{"the outage came too late", shown("n1", 41_000, 100_000), blames},
		{"another machine was down", shown("n2", 20_000, 100_000), blames},
	})
}

// served returns the looks of the served machine n3, which has a trouble from second 5 to second 45.
func served(voters, code string, fails bool) (h []history.Op) {
	for at := int64(61); at < 140; at++ {
		look, try := op("n3.1", Said, at*1000, at*1000+1, name(voters), value(well), live), op("n3.1", Try, at*1000, at*1000+2, name("queue"))
		if at >= 66 && at < 106 {
			look.Item = Readyz
			look.Live = false
			look.Items = strings.Fields(code)
			if fails {
				try.Result = history.No
			}
		}
		h = append(h, look, try)
	}
	return h
}

func TestTruthOfTheSite(t *testing.T) {
	const problem, calls = `no machine is "in order" while another has a problem`, `no machine is "in order" while the calls of another fail`
	silent := story{cause: BadLink, victim: "n3"}
	shown := story{cause: BadLink, victim: "n3", until: 45, current: Readyz}
	with := func(s story, more []history.Op) []history.Op { return append(s.history(), more...) }
	stale := shown
	stale.until = 99
	table(t, Truth, []row{
		{"another's problem is not shown", with(silent, served("n1 n2", "callback-hung", false)), problem},
		{"another's queue stands still", with(silent, served("n1 n2", "", true)), calls},
		{"both are shown", with(shown, served("n1 n2", "callback-hung", true)), ""},
		{"it is of another cluster", with(silent, served("n2", "callback-hung", true)), ""},
		{"it has left", with(story{cause: Person, victim: "n3"}, served("n1 n2", "left", true)), ""},
		{"it is shown for ever", with(stale, served("n1 n2", "callback-hung", false)), "no problem outlasts its fault"},
	})
}

// A machine without a member learns of a stalled voter from the members. A member must see that by itself.
func TestVoterOutOnServedMachine(t *testing.T) {
	const out = `no node is "in order" while a voter is out`
	beside := func(applied int64, shown, current string) []history.Op {
		h := story{cause: SlowDisk, victim: "n2", out: true, until: 45, code: "voter-stalled", current: Readyz}.history()
		for at := int64(66); at < 106; at++ { // while the cause lasts
			h = append(h, op("n5.1", Said, at*1000, at*1000+1, name("n2"), value(current), text(shown), n(applied), live))
		}
		return h
	}
	table(t, Truth, []row{
		{"it shows the members' problem", beside(0, "On n1: voter-stalled. ", Readyz), ""},
		{"it shows another problem", beside(0, "On n1: voters-even. ", Readyz), out},
		{"its headline is in order", beside(0, "On n1: voter-stalled. ", well), out},
		{"it has a member", beside(7, "On n1: voter-stalled. ", Readyz), out},
	})
}

func TestProgress(t *testing.T) {
	exit := func(more ...func(*history.Op)) []history.Op { return ops(op("n1.1", Exit, 80_000, 80_000, more...)) }
	table(t, Progress, []row{
		{"its own fault", story{cause: Cut, fails: []string{TryRead}}.history(), ""},
		{"another's fault", story{cause: Down, victim: "n2", fails: []string{TryRead}}.history(), "calls go on while a minority of other machines fails"},
		{"a wrong clock", story{cause: WrongClock, fails: []string{TryWrite}}.history(), "calls go on while a minority of other machines fails"},
		{"full, and no writes", story{cause: DiskLow, fails: []string{TryWrite}}.history(), ""},
		{"the majority ends with a full disk", append(story{cause: DiskLow}.history(), exit(func(o *history.Op) { o.Item = Needed })...), "with full storage, deletes and locks go on"},
		{"full, and no locks", story{cause: DiskLow, fails: []string{TryLock}}.history(), "with full storage, deletes and locks go on"},
		{"it ends with its disk", story{cause: BrokenDisk, more: exit()}.history(), ""},
		{"it ends with a cut", story{cause: Cut, more: exit()}.history(), "a node ends only if its machine leaves it no choice"},
		{"it ends with another's damage", story{cause: Damage, victim: "n2", more: exit()}.history(), "a node ends only if its machine leaves it no choice"},
		{"it panics", story{cause: Damage, more: exit(live)}.history(), "no process panics"},
		{"one box stops at a flipped value", ops(op("plan", Flipped, 1, 0, name("n1"), live), op("n1.1", Unsettled, 2, 2)), ""},
		{"another machine stops", ops(op("plan", Flipped, 1, 0, name("n1"), live), op("n2.1", Unsettled, 2, 2)), "with all faults over everything goes on"},
		{"it stays stuck", story{cause: Cut, more: ops(op("plan", Unsettled, 200_000, 200_000))}.history(), "with all faults over everything goes on"},
	})
}

func TestAdvice(t *testing.T) {
	for rule, last := range map[string]history.Op{
		"":                                     {Kind: Cured, Result: history.OK},
		"a printed command works as it stands": {Kind: Followed, Result: history.No},
		"who follows the advice ends the problem": {Kind: Cured, Result: history.No},
	} {
		v := Advice([]history.Op{{Kind: Advised, Result: history.OK}, last})
		if len(v.Violations) != min(len(rule), 1) || (rule != "" && v.Violations[0].Rule != rule) {
			t.Errorf("%v, want %q", v.Violations, rule)
		}
	}
}
