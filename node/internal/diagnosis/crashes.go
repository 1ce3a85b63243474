package diagnosis

import (
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

// A process keeps crashing if it has crashed minLoopCrashes times in a row, each at most maxCrashInterval after the one
// before. The problem ends when the process has run for minStableUptime, and for twice the longest of the last gaps.
const (
	minLoopCrashes   = 4
	maxCrashInterval = 15 * time.Minute
	minStableUptime  = 30 * time.Second
)

// A CrashLoop is the series of crashes that came just before this start.
type CrashLoop struct {
	crashes int
	span    time.Duration // from the first to the last
	how     string        // how the last process exited
	until   time.Time     // when the series counts as over
}

// DetectCrashLoop reads the journal of a node that starts now. It returns nil if the node does not keep crashing.
// A graceful shutdown or a power cut ends a series: operators cause those, also several times in a row.
func DetectCrashLoop(journal []events.Event, now time.Time) *CrashLoop {
	var series []time.Time
	var how string
	running := false
	counted := false // the member has died, so the end of that process is in the series already
	for _, e := range journal {
		died := e.Type == "stopped" && running && e.Text != events.Stopped // a node that has failed is also closed
		switch {
		case e.Type == "started":
			running = true
			counted = false
			continue
		case e.ProcessCrashed() && counted: // the program has exited without Close
			counted = false
		case e.ProcessCrashed():
			series = append(series, e.Time)
			how = "it exits without calling Close, as on Ctrl-C or SIGTERM without a signal handler; " +
				"or it panics, or is killed, as by the kernel when memory runs out, or by a watchdog"
		case died:
			series = append(series, e.Time)
			how = e.Text
			counted = true
		case e.Type == "crashed", e.Type == "stopped" && running:
			series = nil
		default:
			continue
		}
		running = false
	}
	loop := CrashLoop{how: how}
	stableUptime := minStableUptime
	next := now
	for i := len(series) - 1; i >= 0; i-- {
		gap := next.Sub(series[i])
		if gap < 0 || gap > maxCrashInterval {
			break
		}
		if loop.crashes < minLoopCrashes {
			stableUptime = max(stableUptime, 2*gap)
		}
		loop.crashes++
		next = series[i]
	}
	if loop.crashes < minLoopCrashes {
		return nil
	}
	loop.span = now.Sub(next)
	loop.until = now.Add(stableUptime)
	return &loop
}

func (f Facts) crashLoopProblems() []problem.Problem {
	loop := f.CrashLoop
	if loop == nil || !f.Now.Before(loop.until) {
		return nil
	}
	return []problem.Problem{{
		Code: "crash-loop",
		What: fmt.Sprintf("the program on this machine keeps crashing: %d times in %v", loop.crashes, loop.span.Round(time.Second)),
		Why:  loop.how,
		Do:   "read the program's log before its last start, and the kernel's: dmesg; to send the history to the vendor: peer report",
	}}
}
