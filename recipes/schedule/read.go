package schedule

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/recipes"
)

// getWithRetry retries a read until the server responds, ctx is done, or the client is closed. This hides the failure
// of one member: either another member takes over, or the node shuts down.
func getWithRetry(ctx context.Context, c *recipes.Client, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	for {
		got, err := c.Etcd().Get(ctx, key, opts...)
		if err == nil || ctx.Err() != nil || etcderr.Final(err) {
			return got, err
		}
		if closed := c.Majority().Err; errors.Is(closed, recipes.ErrClosed) {
			return nil, closed
		}
		sleep(ctx, 100*time.Millisecond)
		if ctx.Err() != nil {
			return nil, errors.Join(ctx.Err(), err)
		}
	}
}
