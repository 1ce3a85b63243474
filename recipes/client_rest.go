package recipes

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Rest releases everything that this client holds, so that others need not wait for a TTL. Use it
// before this machine is taken out of service. Contexts of callbacks end at once, with an error
// that wraps ErrLost, and their locks are free as soon as they have returned. A lock that was taken
// without a callback, or whose Held.Deadline was read, ends with its TTL. From then on calls wait,
// until Resume.
//
// Rest returns once everything is released. If ctx ends first, the release continues in the
// background.
func (c *Client) Rest(ctx context.Context) error {
	c.engine.Rest()
	if err := c.engine.Given(ctx); err != nil {
		return fmt.Errorf("give back what is held: %w", err)
	}
	return nil
}

// Resume ends Rest: calls that wait go on.
func (c *Client) Resume() { c.engine.Wake() }

// allReturned waits until no callback runs under that lease, and says whether it may end
// early then.
func (c *Client) allReturned(ctx context.Context, id clientv3.LeaseID) bool {
	for {
		c.mu.Lock()
		n, kept, moved := c.callbacks[id], c.kept[id], c.back.Next()
		c.mu.Unlock()
		if n == 0 {
			return !kept
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return false
		}
	}
}
