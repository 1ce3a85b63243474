//go:build !linux

package node

import "net"

// pidOf returns 0, since the caller's process is not known on this system.
func pidOf(*net.UnixConn) int { return 0 }
