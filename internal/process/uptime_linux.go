package process

import (
	"time"

	"golang.org/x/sys/unix"
)

// Uptime returns the time since the machine started, including the time that it slept. Nobody can set that clock, and
// every program can read it in /proc/uptime, or as CLOCK_BOOTTIME. It returns false where there is no such clock.
func Uptime() (time.Duration, bool) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return 0, false
	}
	return time.Duration(ts.Nano()), true
}
