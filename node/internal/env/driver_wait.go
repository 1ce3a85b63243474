package env

import (
	"context"
	"time"

	"github.com/quorate/quorate/bootstrap"
)

// PollPeers waits, for up to timeout, until the driver has polled all other nodes later than since.
func (e *Env) PollPeers(ctx context.Context, since time.Time, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	e.AwaitDriver(ctx, func(d bootstrap.DriverStatus) bool {
		if d.ProbedAt.Before(since) {
			if c := e.Cluster(); c != nil {
				c.Driver.PollNow()
			}
			return false
		}
		return true
	})
}

// AwaitDriver waits until done returns true for the driver's status. If ctx is done or the node stops first, it returns
// the cause.
func (e *Env) AwaitDriver(ctx context.Context, done func(bootstrap.DriverStatus) bool) error {
	for {
		s := e.Setup()
		if s.Cluster == nil {
			return StandaloneError("it has no other nodes any more")
		}
		changed := s.Cluster.Driver.Changed()
		if done(s.Cluster.Driver.Status()) {
			return nil
		}
		select {
		case <-changed:
		case <-s.replaced:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-e.Ctx.Done():
			return context.Cause(e.Ctx)
		}
	}
}
