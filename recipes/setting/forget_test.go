package setting_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes/setting"
)

func TestForget(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		s, other := setting.New(v, "password", ""), setting.New(v, "password/old", "")
		if err := s.Forget(ctx); err != nil {
			t.Errorf("never set: %v", err)
		}
		for _, value := range []string{"tulip", "rose", "lily"} {
			must(s.Set(ctx, value, setting.SetOptions{Secret: true}))
			must(other.Set(ctx, value))
		}
		if err := s.Forget(ctx, setting.SetOptions{IfVersion: 2}); !errors.Is(err, setting.ErrChanged) || len(must(s.History(ctx))) != 3 {
			t.Errorf("at another version: %v", err)
		}
		if err := s.Forget(ctx); err != nil {
			t.Fatal(err)
		}
		if all := must(s.History(ctx)); len(all) != 1 || all[0].Value != "lily" || !must(setting.Get(ctx, v, "password")).Secret {
			t.Errorf("the history is %v, or the mark is gone", all)
		}
		if all := must(other.History(ctx)); len(all) != 3 {
			t.Errorf("another setting has the history %v", all)
		}
		if _, err := s.Rollback(ctx, 2); !errors.Is(err, setting.ErrChanged) {
			t.Errorf("a rollback: %v", err)
		}
		if next := must(s.Set(ctx, "iris")); next != 4 {
			t.Errorf("the next version is %d", next)
		}
	})
}

// Without the history, the process that rejects the current version would start with its default.
func TestForgetSparesVersionInUse(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		untyped := setting.New(v, "limits", map[string]int{})
		must(untyped.Set(ctx, map[string]int{"N": 7}))
		must(untyped.Set(ctx, map[string]int{"N": 5000}))
		reader := setting.New(v.Process("reader"), "limits", limits{})
		if err := reader.Forget(ctx); !errors.Is(err, setting.ErrRefused) {
			t.Errorf("by the reader: %v", err)
		}
		reader.Load()
		v.Elapse(time.Second)
		if err := untyped.Forget(ctx); !errors.Is(err, setting.ErrRefused) {
			t.Errorf("by another process: %v", err)
		}
		if got := setting.New(v.Process("restarted"), "limits", limits{}).Load(); got.N != 7 {
			t.Errorf("a new process has %v", got)
		}
	})
}

func TestForgetWaitsForRefusal(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		untyped := setting.New(v, "limits", map[string]int{})
		must(untyped.Set(ctx, map[string]int{"N": 7}))
		must(untyped.Set(ctx, map[string]int{"N": 5000}))
		reader := setting.New(v.Process("reader"), "limits", limits{})
		defer time.AfterFunc(time.Second, func() { reader.Load() }).Stop()
		if err := untyped.Forget(ctx); !errors.Is(err, setting.ErrRefused) {
			t.Errorf("got %v", err)
		}
	})
}
