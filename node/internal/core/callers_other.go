//go:build !linux

package core

import "net"

// processOf returns the zero value, since the caller's process is not known on this system.
func processOf(*net.UnixConn) process { return process{} }
