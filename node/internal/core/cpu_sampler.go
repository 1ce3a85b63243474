package core

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/quorate/quorate/node/internal/diagnosis"
)

// suspectWakeDelay is the wake-up delay from which the sampler reads the scheduler's statistics.
const suspectWakeDelay = 10 * time.Millisecond

// A cpuSampler detects CPU starvation by how late the state loop, which owns it, wakes for its ticks. Only time spent
// waiting counts, so that logging to a slow disk is not mistaken for a busy CPU.
type cpuSampler struct {
	diagnosis.Samples

	nextTick  time.Time
	idleSince time.Time
	suspect   bool // a problem blames the disks

	statsReadAt time.Time // zero if the last sample did not read them
	ran, waited time.Duration
}

// start must be called after the loop's ticker has started.
func (s *cpuSampler) start() {
	s.nextTick = time.Now().Add(loopInterval)
	s.statsReadAt = time.Time{}
}

func (s *cpuSampler) beforeWait(status diagnosis.Status) {
	s.idleSince = time.Now()
	s.suspect = slices.ContainsFunc(status.Problems, diagnosis.BlamesDisk)
}

// afterWake takes a sample if a tick is due. While nothing is suspect, it only reads the clock.
func (s *cpuSampler) afterWake() {
	now := time.Now()
	if now.Before(s.nextTick) {
		return
	}
	sample := diagnosis.Sample{WakeDelay: min(now.Sub(s.nextTick), now.Sub(s.idleSince))}
	s.nextTick = s.nextTick.Add(now.Sub(s.nextTick).Truncate(loopInterval) + loopInterval)
	last := s.statsReadAt
	s.statsReadAt = time.Time{}
	if s.suspect || sample.WakeDelay >= suspectWakeDelay {
		// Timers bypass Go's run queue, so they do not show that the program's own goroutines occupy all CPUs.
		runtime.Gosched()
		sample.WakeDelay += time.Since(now)
		ran, waited := threadTimes()
		if !last.IsZero() && ran >= s.ran { // the totals drop when a thread exits
			sample.Ran = ran - s.ran
			sample.Waited = waited - s.waited
			sample.Window = now.Sub(last)
		}
		s.statsReadAt = now
		s.ran = ran
		s.waited = waited
	}
	s.Add(sample)
}

// threadTimes returns how long this process's threads have run, and have waited for a CPU. Both are zero except on
// Linux.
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
