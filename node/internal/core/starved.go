package core

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/quorate/quorate/node/internal/diagnosis"
)

// suspectWakeDelay is how late the state loop may wake before the pulse takes a closer look.
const suspectWakeDelay = 10 * time.Millisecond

// A cpuSampler finds out whether the process gets the processor time that it needs. It has no timer of its own:
// it measures how late the state loop wakes for its ticks. Only the time in which the loop rests counts, so
// a log on a slow disk is not taken for a busy processor. The state loop owns the pulse.
type cpuSampler struct {
	diagnosis.Samples

	nextTick  time.Time // the next tick
	idleSince time.Time // when the loop began to wait
	suspect   bool      // a problem blames the disks

	statsReadAt time.Time // when the kernel's sums were read; zero if not for the last sample
	ran, waited time.Duration
}

// start must follow the start of the loop's ticker.
func (s *cpuSampler) start() {
	s.nextTick, s.statsReadAt = time.Now().Add(loopInterval), time.Time{}
}

// beforeWait notes that the loop begins to wait, with this status.
func (s *cpuSampler) beforeWait(status diagnosis.Status) {
	s.idleSince, s.suspect = time.Now(), slices.ContainsFunc(status.Problems, diagnosis.BlamesDisk)
}

// afterWake takes a sample if a tick has fallen due. While nothing is suspect, it only reads the clock.
func (s *cpuSampler) afterWake() {
	now := time.Now()
	if now.Before(s.nextTick) {
		return
	}
	sample := diagnosis.Sample{WakeDelay: min(now.Sub(s.nextTick), now.Sub(s.idleSince))}
	s.nextTick = s.nextTick.Add(now.Sub(s.nextTick).Truncate(loopInterval) + loopInterval)
	last := s.statsReadAt
	s.statsReadAt = (time.Time{})
	if s.suspect || sample.WakeDelay >= suspectWakeDelay {
		// Timers jump Go's queue, so they do not show that the program's own goroutines take all processors.
		runtime.Gosched()
		sample.WakeDelay += time.Since(now)
		ran, waited := threadTimes()
		if !last.IsZero() && ran >= s.ran { // the sums fall when a thread ends
			sample.Ran, sample.Waited, sample.Window = ran-s.ran, waited-s.waited, now.Sub(last)
		}
		s.statsReadAt = now
		s.ran = ran
		s.waited = waited
	}
	s.Add(sample)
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
