package session

import "golang.org/x/sys/unix"

// Go reads CLOCK_MONOTONIC.
const clockAwake, clockWithSleep = unix.CLOCK_MONOTONIC, unix.CLOCK_BOOTTIME
