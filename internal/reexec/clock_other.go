//go:build unix && !linux

package reexec

import "golang.org/x/sys/unix"

const sharedClock = unix.CLOCK_MONOTONIC
