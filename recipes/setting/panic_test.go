package setting_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

func TestApplySurvivesPanic(t *testing.T) {
	const pin = 73519046
	for _, secret := range []bool{false, true} {
		runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
			var log strings.Builder
			p := v.Process("box1", recipes.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
			me := register(ctx, p, "box1")
			var applying sync.WaitGroup
			applying.Go(func() {
				_ = setting.New(p, "pin", 0).Apply(p.Context(), me, func(_ context.Context, v setting.Version[int]) error { panic(v.Value) })
			})
			s := setting.New(v, "pin", 0)
			bound, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			err := s.Settled(bound, v.Recipes().Service("agents"), must(s.Set(ctx, pin, setting.SetOptions{Secret: secret})))
			p.Crash()
			applying.Wait()
			text := fmt.Sprint(err, log.String())
			if !strings.Contains(text, "box1 failed at version 1") || !strings.Contains(text, "panic_test.go") {
				t.Errorf("the failure or its stack is missing: %s", text)
			}
			if strings.Contains(text, fmt.Sprint(pin)) == secret || strings.Contains(text, fmt.Sprintf("%#x", pin)) {
				t.Errorf("secret: %v; got %s", secret, text)
			}
		})
	}
}

// servers has a Validate that does not expect an empty list.
type servers []string

func (s servers) Validate() error {
	if s[0] == "" {
		return errors.New("the first server has no name")
	}
	return nil
}

func TestLoadSurvivesPanicOfValidate(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		must(setting.New(v, "ntp", []string{}).Set(ctx, []string{}))
		if got, err := setting.New(v, "ntp", servers{"a"}).Now(); !errors.Is(err, setting.ErrRefused) || len(got.Value) != 1 {
			t.Errorf("got %v, %v", got, err)
		}
	})
}
