//go:build !linux

package api

import "time"

// uptime returns false, since this system has no such clock. Callers use GET /v1/holds/ID instead.
func uptime() (time.Duration, bool) { return 0, false }
