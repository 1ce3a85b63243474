package judge

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Pattern is the kind for a problem of the program or the site that a process has shown at a look. Name is its code, Item
// the machine that has it, and Error its text. These problems are judged apart from all others, so that they excuse no
// silence about failing calls.
const Pattern = "pattern"

// The faults that cause such problems, beside a wrong clock.
const (
	CrashLoop = "crash loop"
	// OddProgram has recipes that do not work, all named Faulty. It also has long jobs, which are no problem.
	OddProgram = "odd program"
	Faulty     = "faulty"

	// ToStand is how long an odd program must run, until all machines owe its problems.
	ToStand = 85 * time.Second
)

const (
	falseAlarm    = "a pattern is shown only on the machine that has its cause, and ends with it"
	missedPattern = "all machines show a pattern"
)

var ofPrograms = []string{"queue-stands", "leader-flaps", "setting-refused"}

// IsPattern reports whether the problem with that code describes the program or the site.
func IsPattern(code string) bool {
	return code == "crash-loop" || code == "clock-apart" || slices.Contains(ofPrograms, code)
}

// Tolerated reports whether a node that has only such problems counts as in order.
func Tolerated(code string) bool { return code == Standing || IsPattern(code) }

// patterns is the part of Truth that judges those problems.
type patterns struct {
	*Verdict
	causes       causes
	shown, looks []history.Op
	ends         map[string][]int64 // by machine: when its processes ended
	machines     map[string]bool
}

func judgePatterns(v *Verdict, h []history.Op) {
	p := patterns{Verdict: v, causes: causesOf(h), ends: map[string][]int64{}, machines: map[string]bool{}}
	for _, o := range h {
		switch {
		case o.Kind == Pattern:
			p.shown = append(p.shown, o)
		case o.Kind == Said:
			p.looks = append(p.looks, o)
			p.machines[nodeOf(o.Process)] = true
		case o.Kind == Fault && o.Item == "kill" && o.Name != nodeOf(o.Name):
			p.ends[nodeOf(o.Name)] = append(p.ends[nodeOf(o.Name)], o.Call)
		}
	}
	if at := slices.IndexFunc(p.shown, func(o history.Op) bool { return !p.caused(o) }); at >= 0 {
		v.broken(falseAlarm, "%v", p.shown[at])
	}
	for _, c := range p.causes {
		lasted := time.Duration(c.Return - c.Call)
		switch {
		case c.Error == CrashLoop && !p.clockSetDuring(c):
			p.owed(c, c.Return+int64(2*ToNotice), "crash-loop")
		case c.Error == OddProgram && lasted >= ToStand:
			p.owed(c, c.Call+int64(ToStand), ofPrograms...)
		case c.is(WrongClock) && lasted >= ToAdmit:
			p.owed(c, c.Return, "clock-apart")
		}
	}
}

// clockSetDuring reports whether the clock of the victim was set amid the cause. Only that clock tells the time between
// two processes, so the count of crashes then begins anew.
func (p patterns) clockSetDuring(c cause) bool {
	amid := func(at int64) bool { return c.Call <= at && at <= c.Return+int64(time.Second) }
	return slices.ContainsFunc(p.causes, func(o cause) bool {
		ownClock := o.is(WrongClock) && o.Name == c.Name
		return ownClock && (amid(o.Call) || amid(o.Return))
	})
}

// caused reports whether the plan has the cause of a problem, on its machine and at its time.
func (p patterns) caused(o history.Op) bool {
	harmed := len(p.causes.felt(o.Call, o.Call, ToForget).harmful()) > 0
	if harmed && o.Item != nodeOf(o.Process) {
		return true // it may be the last that this process has heard; that machine's own looks are judged
	}
	if o.Name == "crash-loop" {
		return p.keepsCrashing(o)
	}
	return slices.ContainsFunc(p.causes, func(c cause) bool {
		if c.Call > o.Call || (c.End() < o.Call-int64(ToForget) && !harmed) {
			return false
		}
		if o.Name == "clock-apart" {
			undecided := harmed || len(p.machines) == 2 // it takes two clocks to outvote one
			return c.is(WrongClock) && (c.Name == o.Item || undecided)
		}
		return c.Error == OddProgram && c.Name == o.Item && strings.Contains(o.Error, Faulty)
	})
}

// keepsCrashing reports whether four processes of the machine have ended, and the present one has not yet run for
// much longer than those.
func (p patterns) keepsCrashing(o history.Op) bool {
	const crashes = 4
	ends := slices.DeleteFunc(slices.Clone(p.ends[o.Item]), func(at int64) bool { return at > o.Call })
	if len(ends) < crashes {
		return false
	}
	started := o.Call
	if at := slices.IndexFunc(p.looks, func(l history.Op) bool { return nodeOf(l.Process) == o.Item && l.Call > ends[len(ends)-1] }); at >= 0 {
		started = p.looks[at].Call
	}
	series := started - ends[0]
	return o.Call <= started+max(2*series, int64(ToForget))+int64(ToForget)
}

// owed demands that each process has shown these problems of the cause's machine just before that time, unless another
// fault was in the way.
func (p patterns) owed(c cause, by int64, codes ...string) {
	if slices.ContainsFunc(p.causes.felt(c.Call, by, 0).harmful(), func(o cause) bool { return o.ID != c.ID }) {
		return
	}
	justBefore := func(o history.Op) bool { return by-int64(ToNotice/2) < o.Call && o.Call <= by }
	var viewers []string
	for _, look := range p.looks {
		if justBefore(look) && !slices.Contains(viewers, look.Process) {
			viewers = append(viewers, look.Process)
		}
	}
	if c.is(WrongClock) && len(viewers) < 2 {
		return
	}
	for _, viewer := range viewers {
		for _, code := range codes {
			p.Counts["patterns that a machine must show"]++
			shows := func(o history.Op) bool { return o.Process == viewer && o.Name == code && o.Item == c.Name }
			if !slices.ContainsFunc(p.shown, func(o history.Op) bool { return justBefore(o) && shows(o) }) {
				p.broken(missedPattern, "%s lacks %s, of %v", viewer, code, c.Op)
			}
		}
	}
}
