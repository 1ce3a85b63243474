//go:build !linux

package session

import "time"

// suspended is unknown on this system. The first quorum check after a sleep finds the lease gone.
func suspended() time.Duration { return 0 }
