package setting_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

func TestPurge(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		s := setting.New(v, "limits", limits{})
		must(s.Set(ctx, limits{N: 1}))
		must(s.Set(ctx, limits{N: 2}))
		held := must(v.Recipes().Mutex("m").Lock(ctx))
		held.Release(ctx)
		if err := s.Purge(ctx, setting.SetOptions{Guard: held}); !errors.Is(err, recipes.ErrLost) || len(must(s.History(ctx))) != 2 {
			t.Errorf("with a lost guard: %v", err)
		}
		if err := s.Purge(ctx); err != nil || len(must(s.History(ctx))) != 0 {
			t.Errorf("purge: %v", err)
		}
		v.Elapse(time.Second)
		if s.Load().N != 2 {
			t.Errorf("a running process has %v", s.Load())
		}
		if n := must(s.Set(ctx, limits{N: 3})); n != 1 || s.Load().N != 3 {
			t.Errorf("recreated: version %d, %v", n, s.Load())
		}
	})
}

// A purge whose response was lost may arrive after the next Set, and must not affect it.
func TestLatePurge(t *testing.T) {
	nodetest.Virtual(t, 10, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		s := setting.New(v, "n", 0)
		must(s.Set(ctx, 1))
		v.Faults(nodetest.Faults{Unknown: 0.8, MaxDelay: 20 * time.Second})
		err := s.Purge(ctx)
		v.Heal()
		must(s.Set(ctx, 2))
		v.Elapse(time.Minute)
		if err != nil || string(must(setting.Get(ctx, v, "n")).Value) != "2" {
			t.Errorf("the new value is gone; purge: %v", err)
		}
	})
}
