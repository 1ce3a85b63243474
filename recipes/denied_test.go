package recipes_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/recipes"
)

// A user without permission gets that error. The call neither blocks nor reports a lost quorum.
func TestDenied(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.denied = true })
		for range 2 { // at first there is a lease, which is then not confirmed
			for name, take := range map[string]func(ctx context.Context) error{
				"lock":     func(ctx context.Context) error { _, err := c.Mutex("a").Lock(ctx); return err },
				"election": func(ctx context.Context) error { _, err := c.Election("a").Campaign(ctx, ""); return err },
				"registry": func(ctx context.Context) error {
					_, err := c.Register(ctx, recipes.Instance{Service: "a", Addr: "10.0.0.1:80"})
					return err
				},
				"consumer": func(ctx context.Context) error { return recipes.NewQueue[int](c, "a").Consume(ctx, 1, nil) },
				"watch": func(ctx context.Context) (err error) {
					for _, err = range c.Mutex("a").Watch(ctx) {
					}
					return err
				},
				"watch a queue": func(ctx context.Context) (err error) {
					for _, err = range recipes.NewQueue[int](c, "a").Watch(ctx) {
					}
					return err
				},
			} {
				ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
				if err := take(ctx); !errors.Is(err, rpctypes.ErrPermissionDenied) || errors.Is(err, recipes.ErrNoQuorum) {
					t.Errorf("%s: %v", name, err)
				}
				cancel()
			}
			time.Sleep(8 * time.Second)
		}
		f.heal()
		must(c.Mutex("a").Lock(w.ctx))
	})
}
