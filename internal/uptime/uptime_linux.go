package uptime

import (
	"time"

	"golang.org/x/sys/unix"
)

// Now returns the time since the machine started, including the time that it slept. Every
// program can read the same in /proc/uptime, or as CLOCK_BOOTTIME. It returns false where there is
// no such clock.
func Now() (time.Duration, bool) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return 0, false
	}
	return time.Duration(ts.Nano()), true
}
