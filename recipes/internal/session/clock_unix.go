//go:build linux || darwin

package session

import (
	"time"

	"golang.org/x/sys/unix"
)

// suspended returns how long the machine has slept since boot: clockWithSleep minus
// clockAwake. It uses system calls rather than package time, so that it stays real in a
// testing/synctest bubble. It takes the tightest of a few samples, since the thread may be
// descheduled between two calls.
func suspended() time.Duration {
	var best, width time.Duration
	for i := range 4 {
		m1 := readClock(clockAwake)
		b := readClock(clockWithSleep)
		m2 := readClock(clockAwake)
		if w := m2 - m1; i == 0 || w < width {
			best, width = b-m1-w/2, w
		}
		if width < maxSampleError/4 {
			break
		}
	}
	return max(best, 0)
}

func readClock(id int32) time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(id, &ts); err != nil {
		return 0 // a kernel without the clock: no suspend is seen
	}
	return time.Duration(ts.Nano())
}
