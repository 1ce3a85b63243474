package clientslot

import (
	"context"
	"time"

	"google.golang.org/grpc/stats"

	"github.com/quorate/quorate/internal/wait"
)

// retryPause slows gRPC's own retries down. gRPC repeats a call that was never sent, without limit or pause. On a
// connection that is closing over a slow link, each waiting call would keep a processor busy.
type retryPause struct{}

func (retryPause) HandleRPC(ctx context.Context, s stats.RPCStats) {
	if begin, ok := s.(*stats.Begin); ok && begin.IsTransparentRetryAttempt {
		wait.Sleep(ctx, 5*time.Millisecond)
	}
}

func (retryPause) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (retryPause) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (retryPause) HandleConn(context.Context, stats.ConnStats)                       {}
