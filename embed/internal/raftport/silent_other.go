//go:build !linux

package raftport

import (
	"context"
	"syscall"
	"time"
)

// giveUpAfter does nothing where the kernel has no such bound. The probes end
// quiet connections. Connections with unsent data end when TCP gives up.
func giveUpAfter(time.Duration) func(network, address string, c syscall.RawConn) error { return nil }

// BoundCalls has no way here to find the connections.
func BoundCalls(context.Context, func() []string, time.Duration) {}
