//go:build !linux && !darwin

package session

import "time"

// suspended is 0 on Windows, where Go reads the interrupt time, which includes sleep. On other systems it is unknown,
// and the first quorum check after a sleep finds the lease gone.
func suspended() time.Duration { return 0 }
