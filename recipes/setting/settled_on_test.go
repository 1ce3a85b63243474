package setting_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes/setting"
)

// A machine that has failed before the write does not keep Settled waiting. SettledOn misses it.
func TestSettledOnMissesDeadAgent(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		for _, id := range []string{"box1", "box2"} {
			p := v.Process(id)
			me := register(ctx, p, id)
			go setting.New(p, "limits", limits{}).Apply(p.Context(), me, func(context.Context, setting.Version[limits]) error { return nil })
		}
		v.Process("box2").Crash()
		v.Elapse(6 * time.Second)
		s := setting.New(v, "limits", limits{})
		bound, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		agents, version := v.Recipes().Service("agents"), must(s.Set(ctx, limits{N: 1}))
		if err := s.Settled(bound, agents, version); err != nil {
			t.Error(err)
		}
		if err := s.SettledOn(bound, agents, version, 1); err != nil {
			t.Error(err)
		}
		if err := s.SettledOn(bound, agents, version, 2); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "only 1 of 2") {
			t.Errorf("with a missing agent: %v", err)
		}
	})
}
