package router

import (
	"context"
	"time"

	"google.golang.org/grpc/stats"

	"github.com/quorate/quorate/internal/wait"
)

// retryThrottle slows gRPC's own retries down. gRPC repeats a call that was never sent, without limit or pause. On a
// connection that is closing over a slow link, each waiting call would keep a processor busy.
type retryThrottle struct{}

func (retryThrottle) HandleRPC(ctx context.Context, s stats.RPCStats) {
	if begin, ok := s.(*stats.Begin); ok && begin.IsTransparentRetryAttempt {
		wait.Sleep(ctx, 5*time.Millisecond)
	}
}

func (retryThrottle) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (retryThrottle) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (retryThrottle) HandleConn(context.Context, stats.ConnStats)                       {}
