//go:build !linux

package raftport

import (
	"context"
	"syscall"
	"time"
)

// userTimeoutControl does nothing where the kernel has no TCP user timeout. Keep-alive probes still end dead
// connections that are idle. Connections with unsent data end when TCP gives up.
func userTimeoutControl(time.Duration) func(network, address string, c syscall.RawConn) error {
	return nil
}

// EnforceOutboundTimeouts does nothing: on this system it cannot find the connections.
func EnforceOutboundTimeouts(context.Context, func() []string, time.Duration) {}
