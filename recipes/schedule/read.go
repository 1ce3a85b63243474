package schedule

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/recipes"
)

// read repeats a read until the server answers, ctx ends, or the client is closed. So the caller
// does not see the failure of one member: another member serves it, or its node ends.
func read(ctx context.Context, c *recipes.Client, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	for {
		got, err := c.Etcd().Get(ctx, key, opts...)
		if err == nil || ctx.Err() != nil || refused(err) {
			return got, err
		}
		if closed := c.Majority().Err; errors.Is(closed, recipes.ErrClosed) {
			return nil, closed
		}
		if sleep(ctx, 100*time.Millisecond); ctx.Err() != nil {
			return nil, errors.Join(ctx.Err(), err)
		}
	}
}

// refused reports whether the error is an answer of the server.
func refused(err error) bool {
	code := status.Code(err)
	if e := (rpctypes.EtcdError{}); errors.As(err, &e) {
		code = e.Code()
	}
	return code != codes.Unknown && code != codes.Unavailable && code != codes.Canceled && code != codes.DeadlineExceeded
}
