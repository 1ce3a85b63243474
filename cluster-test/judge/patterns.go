package judge

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Pattern records a problem of the program or the site in a status sample. Name is its code, Item is the machine that has
// it, and Error is its text. These problems are checked separately, so that they do not count as a report of failing calls.
const Pattern = "pattern"

// The faults that cause such problems, besides a wrong clock.
const (
	CrashLoop = "crash loop"
	// FaultyProgram has recipes that do not work, all named Faulty. It also has long jobs, which are no problem.
	FaultyProgram = "odd program"
	Faulty        = "faulty"

	// MaxPatternDelay is how long a faulty program may run before all machines must show its problems.
	MaxPatternDelay = 85 * time.Second
)

const (
	ruleNoFalsePattern = "a pattern is shown only on the machine that has its cause, and ends with it"
	rulePatternShown   = "all machines show a pattern"
)

const (
	workUndone = "work-undone"
	voterAlone = "voter-alone"
)

var programCodes = []string{"queue-stands", "leader-flaps", "setting-refused"}

// IsPattern reports whether the problem with that code describes the program or the site.
func IsPattern(code string) bool {
	return slices.Contains([]string{"crash-loop", "clock-apart", workUndone, voterAlone}, code) || slices.Contains(programCodes, code)
}

// MayRemain reports whether a problem with that code and text may be left at the end of a run. The checker of patterns
// bounds a slow crash loop, and compares a sole voter with the members.
func MayRemain(code, what string) bool {
	if code == workUndone {
		return namesIntendedDeadLetters(what) || namesOverdueWorkload(what)
	}
	return code == VotersEven || code == "crash-loop" || code == voterAlone
}

// namesOverdueWorkload reports whether a text says that no process runs a schedule of the workloads. That is true once
// they have ended. The dormant schedule is paused, and so is never overdue.
func namesOverdueWorkload(what string) bool {
	return strings.Contains(what, "is overdue") && !strings.Contains(what, Dormant)
}

// namesIntendedDeadLetters reports whether a text is about the dead letters of a queue whose handlers reject jobs on purpose.
func namesIntendedDeadLetters(what string) bool {
	queues := []string{`"tracked"`, `"graph"`, `queue "dead"`} // the last is that of the populated site
	return strings.Contains(what, "dead letters") && slices.ContainsFunc(queues, func(name string) bool { return strings.Contains(what, name) })
}

// Tolerated reports whether a node that has only such problems counts as healthy. The work on assigned keys fails
// on purpose, so key-failing needs no fault.
func Tolerated(code string) bool {
	return code == VotersEven || code == "key-failing" || IsPattern(code)
}

// patternChecker is the part of [Status] that checks [Pattern] problems.
type patternChecker struct {
	*Verdict
	causes         causes
	shown, samples []history.Op
	ends           map[string][]int64 // by machine: when its processes ended
	machines       map[string]bool
	workloadEnd    int64
}

func checkPatterns(v *Verdict, h []history.Op) {
	p := patternChecker{Verdict: v, causes: causesOf(h), ends: map[string][]int64{}, machines: map[string]bool{}, workloadEnd: workloadEnd(h)}
	for _, o := range h {
		switch {
		case o.Kind == Pattern:
			p.shown = append(p.shown, o)
		case o.Kind == StatusSample:
			p.samples = append(p.samples, o)
			p.machines[nodeOf(o.Process)] = true
		case o.Kind == Fault && o.Item == "kill" && o.Name != nodeOf(o.Name):
			p.ends[nodeOf(o.Name)] = append(p.ends[nodeOf(o.Name)], o.Call)
		}
	}
	if at := slices.IndexFunc(p.shown, func(o history.Op) bool { return !p.hasCause(o) }); at >= 0 {
		v.addViolation(ruleNoFalsePattern, "%v", p.shown[at])
	}
	for _, c := range p.causes {
		lasted := time.Duration(c.Return - c.Call)
		switch {
		case c.Error == CrashLoop && !p.clockSetDuring(c):
			p.checkShown(c, c.Return+int64(2*MaxDetectionDelay), "crash-loop")
		case c.Error == FaultyProgram && lasted >= MaxPatternDelay:
			p.checkShown(c, c.Call+int64(MaxPatternDelay), programCodes...)
		case c.is(WrongClock) && lasted >= MaxFalseHealthy:
			p.checkShown(c, c.Return, "clock-apart")
		}
	}
}

// clockSetDuring reports whether the clock of the victim was set during the cause. Only that clock measures the time between
// two processes, so the crash count then restarts.
func (p patternChecker) clockSetDuring(c cause) bool {
	during := func(at int64) bool { return c.Call <= at && at <= c.Return+int64(time.Second) }
	return slices.ContainsFunc(p.causes, func(o cause) bool {
		ownClock := o.is(WrongClock) && o.Name == c.Name
		return ownClock && (during(o.Call) || during(o.Return))
	})
}

// hasCause reports whether the plan has the cause of a problem, on its machine and at its time.
func (p patternChecker) hasCause(o history.Op) bool {
	faultActive := len(p.causes.active(o.Call, o.Call, MaxClearDelay).harmful()) > 0
	if faultActive && o.Item != nodeOf(o.Process) {
		return true // this process may have stale information; that machine's own samples are checked
	}
	switch {
	case o.Name == "crash-loop":
		return p.keepsCrashing(o)
	case o.Name == voterAlone:
		return p.hadOneVoter(o)
	case o.Name == workUndone && namesOverdueWorkload(o.Error) && o.Call > p.workloadEnd:
		return true
	case o.Name == workUndone && strings.Contains(o.Error, "schedule"): // only a fault ends a run early, and the next run needs time
		return len(p.causes.active(o.Call, o.Call, 2*MaxClearDelay)) > 0
	case o.Name == workUndone && namesIntendedDeadLetters(o.Error):
		return true
	}
	return slices.ContainsFunc(p.causes, func(c cause) bool {
		if c.Call > o.Call || (c.End() < o.Call-int64(MaxClearDelay) && !faultActive) {
			return false
		}
		if o.Name == "clock-apart" {
			undecided := faultActive || len(p.machines) == 2 // it takes two clocks to outvote one
			return c.is(WrongClock) && (c.Name == o.Item || undecided)
		}
		return c.Error == FaultyProgram && c.Name == o.Item && strings.Contains(o.Error, Faulty)
	})
}

// hadOneVoter reports whether the machine of the problem has recently listed itself as the only voter.
func (p patternChecker) hadOneVoter(o history.Op) bool {
	return slices.ContainsFunc(p.samples, func(s history.Op) bool {
		recent := time.Duration(o.Call-s.Call).Abs() <= MaxClearDelay
		return recent && nodeOf(s.Process) == o.Item && strings.TrimSpace(s.Name) == o.Item
	})
}

// keepsCrashing reports whether four processes of the machine have ended, and the present one has not yet run for
// much longer than those.
func (p patternChecker) keepsCrashing(o history.Op) bool {
	const crashes = 4
	ends := slices.DeleteFunc(slices.Clone(p.ends[o.Item]), func(at int64) bool { return at > o.Call })
	if len(ends) < crashes {
		return false
	}
	started := o.Call
	if at := slices.IndexFunc(p.samples, func(l history.Op) bool { return nodeOf(l.Process) == o.Item && l.Call > ends[len(ends)-1] }); at >= 0 {
		started = p.samples[at].Call
	}
	series := started - ends[0]
	return o.Call <= started+max(2*series, int64(MaxClearDelay))+int64(MaxClearDelay)
}

// checkShown checks that each process showed these problems of the cause's machine just before the deadline, unless
// another fault interfered.
func (p patternChecker) checkShown(c cause, deadline int64, codes ...string) {
	if slices.ContainsFunc(p.causes.active(c.Call, deadline, 0).harmful(), func(o cause) bool { return o.ID != c.ID }) {
		return
	}
	justBefore := func(o history.Op) bool { return deadline-int64(MaxDetectionDelay/2) < o.Call && o.Call <= deadline }
	var viewers []string
	for _, sample := range p.samples {
		if justBefore(sample) && !slices.Contains(viewers, sample.Process) {
			viewers = append(viewers, sample.Process)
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
				p.addViolation(rulePatternShown, "%s lacks %s, of %v", viewer, code, c.Op)
			}
		}
	}
}
