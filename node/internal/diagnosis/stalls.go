package diagnosis

import (
	"fmt"
	"math/bits"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

// hungProblems returns a problem for each recipe whose callbacks hang. A report leaves out most causes, so
// the recipe and the age are in What.
func (f Facts) hungProblems() (ps []problem.Problem) {
	if f.Phase == Stopped {
		return nil
	}
	for _, h := range f.Hung[:min(len(f.Hung), maxProblems)] {
		why := "it ignores its context, and the process " + h.Owner + " does no other work in its place"
		if h.Count > 1 {
			why += fmt.Sprintf("; %d of them hang there", h.Count)
		}
		ps = append(ps, problem.Problem{
			Code: "callback-hung",
			What: fmt.Sprintf("a callback of the %s %q hangs: it is still running %v after its context was cancelled",
				h.Kind, h.Name, h.Age.Round(time.Second)),
			Why: why,
			Do:  "restart the process " + h.Owner + "; then change the callback, so that it returns when its context is cancelled",
		})
	}
	return ps
}

// A Starvation describes how much the process lacks CPU time.
type Starvation int

const (
	NotStarved Starvation = iota
	Contended             // explains a slow member, but is no problem by itself: many machines are just busy
	Starved               // timers are so late that elections and leases fail
)

// The thresholds of one sample.
const (
	contendedDelay     = 200 * time.Millisecond
	starvedDelay       = time.Second
	contendedWaitRatio = 4 // its threads have waited so many times as long as they ran
	minStarvedSamples  = 3 // samples; a single one may be a pause of the machine
)

// A Sample describes how the process was scheduled, usually in one second.
type Sample struct {
	WakeDelay time.Duration // of a goroutine that waited for no disk
	// How long all threads ran, and waited for a CPU, during Window. They are zero if they were not read.
	Ran, Waited, Window time.Duration
}

// Samples has the last sixteen samples, which outlast the problem member-slow. One goroutine calls Add,
// and any may call Starvation.
type Samples struct {
	contended  uint16
	starved    uint8
	starvation atomic.Int32
}

// Add takes the next sample.
func (s *Samples) Add(x Sample) {
	s.contended, s.starved = s.contended<<1, s.starved<<1
	mostlyWaiting := x.Window > 0 && x.Waited >= x.Window*3/4 && x.Waited >= contendedWaitRatio*x.Ran
	if x.WakeDelay >= contendedDelay || mostlyWaiting {
		s.contended |= 1
	}
	if x.WakeDelay >= starvedDelay {
		s.starved |= 1
	}
	level := NotStarved
	switch {
	case bits.OnesCount8(s.starved) >= minStarvedSamples:
		level = Starved
	case bits.OnesCount16(s.contended) >= minStarvedSamples:
		level = Contended
	}
	s.starvation.Store(int32(level))
}

// Starvation returns what the samples show.
func (s *Samples) Starvation() Starvation { return Starvation(s.starvation.Load()) }

// BlamesDisk reports whether the problem names disks as its cause, unless the process is starved.
func BlamesDisk(p problem.Problem) bool { return problem.Is(p.Code, problem.BlamesDisk) }

// attributeToCPU lists CPU starvation first, and makes it the cause of problems that blame the disk. Their codes stay,
// since programs and alerts rely on them.
func (f Facts) attributeToCPU(ps []problem.Problem) []problem.Problem {
	merelyBusy := f.Starvation == Contended && !slices.ContainsFunc(ps, BlamesDisk)
	if f.Phase == Stopped || f.Starvation == NotStarved || merelyBusy {
		return ps
	}
	starved := problem.Problem{
		Code: "starved",
		What: "this process gets too little CPU time",
		Why:  "it is runnable, but waits for a CPU most of the time",
		Do: "stop what keeps the CPUs busy, in this program or beside it; " +
			"or raise the limit or the priority of this process (CPUQuota=, CPUWeight=, nice), or of its virtual machine",
	}
	for i, p := range ps {
		if BlamesDisk(p) {
			ps[i].Why, ps[i].Do = starved.What, "see the problem starved"
		}
	}
	return slices.Insert(ps, 0, starved)
}
