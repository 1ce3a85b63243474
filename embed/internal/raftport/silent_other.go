//go:build !linux

package raftport

import (
	"context"
	"syscall"
	"time"
)

// giveUpAfter does nothing where the kernel has no such bound: the probes end
// connections that are quiet, and those with something to send end when TCP
// gives them up.
func giveUpAfter(time.Duration) func(network, address string, c syscall.RawConn) error { return nil }

// BoundCalls has no way here to find the connections.
func BoundCalls(context.Context, func() []string, time.Duration) {}
