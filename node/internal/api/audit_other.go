//go:build !linux

package api

import "net"

// processOf returns the zero value, since the caller's process is not known on this system.
func processOf(*net.UnixConn) peerProcess { return peerProcess{} }
