package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

// untilCalled runs a recipe's loop until it has called its function.
func untilCalled(ctx context.Context, loop func(ctx context.Context, called func() error) error) error {
	errCalled := errors.New("called")
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	err := loop(ctx, func() error { cancel(errCalled); return nil })
	if context.Cause(ctx) != errCalled {
		return fmt.Errorf("the function was never called: %w", err)
	}
	return nil
}

// recipeCalls returns a use of each recipe. Each may be repeated.
func recipeCalls(c *recipes.Client, me *recipes.Registration) map[string]func(context.Context) error {
	table, queue, topic := camerasOf(c), recipes.NewQueue[int](c, "jobs"), recipes.NewTopic[int](c, "news")
	limit, nothing := setting.New(c, "limit", 0), func(context.Context, *recipes.Held) error { return nil }
	// A write outside the table leaves only a progress response to prove that a view is current.
	writeElsewhere := func(ctx context.Context) error { _, err := c.Etcd().Put(ctx, "elsewhere", ""); return err }
	calls := map[string]func(context.Context) error{
		"Mutex":     func(ctx context.Context) error { return c.Mutex("m").Do(ctx, nothing) },
		"Semaphore": func(ctx context.Context) error { return c.Semaphore("s", 2).Do(ctx, 1, nothing) },
		"Transact":  func(ctx context.Context) error { return putCamera(ctx, c, "door", camera{}) },
		"View":      func(ctx context.Context) error { return errors.Join(writeElsewhere(ctx), table.View(ctx).Fresh().Err) },
		"CachedView": func(ctx context.Context) error {
			readMissing := func(tx *recipes.Tx) error { _, _, err := table.Get(tx, "missing"); return err }
			return errors.Join(writeElsewhere(ctx), recipes.Transact(ctx, c, readMissing), table.CachedView(ctx).Fresh().Err)
		},
		"Service": func(ctx context.Context) error { _, err := c.Service("workers").Info(ctx); return err },
	}
	for name, loop := range map[string]func(context.Context, func() error) error{
		"Election": func(ctx context.Context, called func() error) error {
			return c.Election("e").Run(ctx, "", func(context.Context, *recipes.Leadership) error { return called() })
		},
		"Queue": func(ctx context.Context, called func() error) error {
			_, err := queue.Enqueue(ctx, 1)
			return errors.Join(err, queue.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error { return called() }))
		},
		"Topic": func(ctx context.Context, called func() error) error {
			handle := func(context.Context, *recipes.Message[int]) error { return called() }
			_, err := topic.Publish(ctx, 1)
			return errors.Join(err, topic.Subscribe(ctx, "reader", handle, recipes.SubscribeOptions{Since: time.Unix(1, 0)}))
		},
		"Reconcile": func(ctx context.Context, called func() error) error {
			apply := func(context.Context, recipes.Row[camera], *recipes.Held) error { return called() }
			return errors.Join(writeElsewhere(ctx), table.Reconcile(ctx, recipes.Reconciler[camera]{Apply: apply}))
		},
		"Derive": func(ctx context.Context, called func() error) error {
			return recipes.Derive(ctx, c, "firewall", firewallOf(c), func(context.Context, string) error { return called() })
		},
		"RunAssigned": func(ctx context.Context, called func() error) error {
			return me.RunAssigned(ctx, slices.Values([]string{"k"}), func(context.Context, string, *recipes.Held) error { return called() })
		},
		"Setting": func(ctx context.Context, called func() error) error {
			_, err := limit.Set(ctx, 1)
			return errors.Join(err, limit.Apply(ctx, me, func(context.Context, setting.Version[int]) error { return called() }))
		},
		"Schedule": func(ctx context.Context, called func() error) error {
			return schedule.Run(ctx, c, "often", schedule.Every(time.Second), func(context.Context, *schedule.Job) error { return called() })
		},
	} {
		calls[name] = func(ctx context.Context) error { return untilCalled(ctx, loop) }
	}
	return calls
}

// A server forwards the ID of each request in its context. clientv3 opens a stream for each set of metadata.
func TestRecipesIgnoreCallersMetadata(t *testing.T) {
	testenv.Long(t)
	for _, path := range []string{"own node", "Dial"} {
		t.Run(path, func(t *testing.T) {
			n := nodetest.New(t)
			c := n.Recipes()
			if path == "Dial" {
				c = must(node.Dial(t.Context(), n.Socket()))
				defer c.Close(context.Background())
			}
			requests := 0
			serve := func(name string, call func(context.Context) error) {
				requests++
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if err := call(metadata.AppendToOutgoingContext(ctx, "x-request-id", fmt.Sprint(requests))); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
			}
			var me *recipes.Registration
			serve("Register", func(ctx context.Context) (err error) {
				me, err = c.Register(ctx, recipes.Instance{Service: "workers", Addr: recipes.NoAddr})
				return err
			})
			calls := recipeCalls(c, me)
			serve("Transact", calls["Transact"])
			for name, call := range calls {
				serve(name, call)
			}
			before := runtime.NumGoroutine()
			for range 100 {
				serve("View", calls["View"])
			}
			awaitTrue(t, "the views have left no goroutines", func() bool { return runtime.NumGoroutine() < before+50 })
		})
	}
}
