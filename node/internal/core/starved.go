package core

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/quorate/quorate/node/internal/diagnosis"
)

// suspectLate is how late the state loop may wake before the pulse takes a closer look.
const suspectLate = 10 * time.Millisecond

// A pulse finds out whether the process gets the processor time that it needs. It has no timer of its own:
// it measures how late the state loop wakes for its ticks. Only the time in which the loop rests counts, so
// a log on a slow disk is not taken for a busy processor. The state loop owns the pulse.
type pulse struct {
	diagnosis.Samples

	due     time.Time // the next tick
	rested  time.Time // when the loop began to wait
	suspect bool      // a problem blames the disks

	read        time.Time // when the kernel's sums were read; zero if not for the last sample
	ran, waited time.Duration
}

// begin must follow the start of the loop's ticker.
func (p *pulse) begin() {
	p.due, p.read = time.Now().Add(loopPeriod), time.Time{}
}

// rest notes that the loop begins to wait, with this status.
func (p *pulse) rest(s diagnosis.Status) {
	p.rested, p.suspect = time.Now(), slices.ContainsFunc(s.Problems, diagnosis.BlamesDisk)
}

// wake takes a sample if a tick has fallen due. While nothing is suspect, it only reads the clock.
func (p *pulse) wake() {
	now := time.Now()
	if now.Before(p.due) {
		return
	}
	s := diagnosis.Sample{Late: min(now.Sub(p.due), now.Sub(p.rested))}
	p.due = p.due.Add(now.Sub(p.due).Truncate(loopPeriod) + loopPeriod)
	last := p.read
	p.read = (time.Time{})
	if p.suspect || s.Late >= suspectLate {
		// Timers jump Go's queue, so they do not show that the program's own goroutines take all processors.
		runtime.Gosched()
		s.Late += time.Since(now)
		ran, waited := threadTimes()
		if !last.IsZero() && ran >= p.ran { // the sums fall when a thread ends
			s.Ran, s.Waited, s.Over = ran-p.ran, waited-p.waited, now.Sub(last)
		}
		p.read = now
		p.ran = ran
		p.waited = waited
	}
	p.Add(s)
}

// threadTimes returns how long the threads of this process have run, and have waited for a processor. Only
// Linux tells that; elsewhere both are zero.
func threadTimes() (ran, waited time.Duration) {
	threads, _ := os.ReadDir("/proc/self/task")
	for _, t := range threads {
		var r, w time.Duration
		text, _ := os.ReadFile("/proc/self/task/" + t.Name() + "/schedstat")
		if _, err := fmt.Sscan(string(text), &r, &w); err == nil {
			ran, waited = ran+r, waited+w
		}
	}
	return ran, waited
}
