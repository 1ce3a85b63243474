package session

import "golang.org/x/sys/unix"

// Go reads mach_absolute_time, which is CLOCK_UPTIME_RAW. Neither of the two is adjusted by NTP.
const clockAwake, clockWithSleep = unix.CLOCK_UPTIME_RAW, unix.CLOCK_MONOTONIC_RAW
