package setting

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/recipes"
)

const (
	heldBackTimeout    = 45 * time.Second // how long Load waits for a node that does not serve its data yet
	memberStartTimeout = 5 * time.Second  // how long it waits for the member once the node has released it
	heldBackInterval   = 100 * time.Millisecond
)

// awaitOwnNode waits for the data of a node that holds its member back. The value is probably on its disk.
func (s *Setting[T]) awaitOwnNode() {
	ctx, cancel := context.WithTimeout(context.Background(), heldBackTimeout)
	defer cancel()
	var deadline time.Time
	for s.lacksData() {
		if wiring.Of(s.c).HeldBack(ctx) {
			deadline = time.Now().Add(memberStartTimeout)
		}
		if time.Now().After(deadline) || !wait.Sleep(ctx, heldBackInterval) {
			return
		}
	}
}

// lacksData reports whether the cache has not even a member's local data, and may still get some.
func (s *Setting[T]) lacksData() bool {
	if s.err != nil {
		return false
	}
	fresh := s.keys.Fresh()
	return fresh.Revision == 0 && !errors.Is(fresh.Err, recipes.ErrClosed)
}

// isCalledByLogger reports whether a logger is among the callers, as when the log level is a setting. The node logs
// through the program's logger, so a wait there would keep the member from starting. etcd's messages come through zap.
func isCalledByLogger() bool {
	callers := make([]uintptr, 64)
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)])
	for frame, more := frames.Next(); more; frame, more = frames.Next() {
		if strings.HasPrefix(frame.Function, "log/slog.") || strings.HasPrefix(frame.Function, "go.uber.org/zap") {
			return true
		}
	}
	return false
}
