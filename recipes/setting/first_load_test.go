package setting_test

import (
	"context"
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

type levelSetting struct{ *setting.Setting[slog.Level] }

func (l levelSetting) Level() slog.Level { return l.Load() }

// The node logs through the program's logger, so a logger that waited would hold the member back.
func TestLoggerDoesNotWaitForMember(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		p := v.Process("booted", wiring.With(recipes.Options{}, wiring.Node{HeldBack: func(context.Context) bool { return true }}))
		p.Pause()
		defer p.Resume()
		level, began := levelSetting{setting.New(p, "level", slog.LevelInfo)}, time.Now()
		slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{Level: level})).Debug("starting")
		if waited := time.Since(began); waited > 2*time.Second {
			t.Errorf("the logger has waited for %v", waited)
		}
		if level.Load(); time.Since(began) < 45*time.Second || time.Since(began) > 50*time.Second {
			t.Errorf("the program has waited for %v", time.Since(began))
		}
	})
}

func TestFirstLoadWaitsOnlyForHeldBackNode(t *testing.T) {
	for heldBack, want := range map[bool]string{true: "stored", false: "default"} {
		runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
			must(setting.New(v, "password", "default").Set(ctx, "stored"))
			p := v.Process("booted", wiring.With(recipes.Options{}, wiring.Node{HeldBack: func(context.Context) bool { return heldBack }}))
			p.Pause()
			defer p.Resume()
			defer time.AfterFunc(30*time.Second, p.Resume).Stop()
			s := setting.New(p, "password", "default")
			if _, err := s.Now(); err == nil {
				t.Error("Now has waited")
			}
			if got := s.Load(); got != want {
				t.Errorf("held back %t: got %q", heldBack, got)
			}
		})
	}
}
