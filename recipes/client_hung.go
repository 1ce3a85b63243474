package recipes

import (
	"context"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/observe"
)

// Supervise observes a callback of a recipe that is about to get ctx. Call returned when the callback has
// returned. If it still runs more than the client's TTL after ctx has ended, it hangs: that is the event
// callback_hung, and a problem in the status of the node. kind is a word such as "setting", and name is the
// recipe's. The recipes of this module do that for their own callbacks.
func (c *Client) Supervise(ctx context.Context, kind, name string) (returned func()) {
	return c.supervise(ctx, kind, name, c.opt.TTL)
}

// supervise is Supervise for a recipe with a TTL of its own. A short lease gives its holder no less time
// to tidy up.
func (c *Client) supervise(ctx context.Context, kind, name string, ttl time.Duration) (returned func()) {
	return c.observer.Watch(ctx, observe.Hang{Kind: kind, Name: observe.Label(name), Owner: c.opt.Owner}, max(ttl, MinTTL))
}

// supervised returns the check under supervision; nil if there is no check.
func (c *Client) supervised(kind, name string, check func(context.Context) error) func(context.Context) error {
	if check == nil {
		return nil
	}
	return func(ctx context.Context) error {
		defer c.Supervise(ctx, kind, name)()
		return check(ctx)
	}
}

// supervise observes a handler of the queue. People know the queue of a schedule only as that schedule.
func (k *consumer) supervise(ctx context.Context) (returned func()) {
	kind, name := "queue", k.of.shown()
	if schedule, is := strings.CutPrefix(name, "schedule/"); is {
		kind, name = "schedule", schedule
	}
	return k.c.supervise(ctx, kind, name, k.held.TTL())
}
