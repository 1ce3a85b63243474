//go:build !linux

package process

import "time"

// Uptime returns false, since this system has no such clock.
func Uptime() (time.Duration, bool) { return 0, false }
