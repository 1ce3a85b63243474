//go:build !linux

package uptime

import "time"

// Now returns false, since this system has no such clock.
func Now() (time.Duration, bool) { return 0, false }
