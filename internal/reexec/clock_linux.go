package reexec

import "golang.org/x/sys/unix"

// sharedClock counts the time that the machine sleeps.
const sharedClock = unix.CLOCK_BOOTTIME
