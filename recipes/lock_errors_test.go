package recipes_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

func TestReleaseReturnsWithoutQuorum(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		for name, lock := range map[string]func() func(context.Context) error{
			"Lock":    func() func(context.Context) error { return must(c.Mutex("a").Lock(w.ctx)).Release },
			"LockAll": func() func(context.Context) error { return must(c.LockAll(w.ctx, []string{"a", "b", "c"})).Release },
		} {
			release := lock()
			f.set(func(f *faults) { f.cut = true })
			began := time.Now()
			err := release(context.Background())
			if took := time.Since(began); !errors.Is(err, recipes.ErrUnknownOutcome) || took != recipes.DefaultTTL {
				t.Errorf("%s: Release returned after %v: %v", name, took, err)
			}
			f.heal()
		}
	})
}

func TestLockTimeoutNamesOwnProcess(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		namesake, _ := w.process(recipes.Options{Owner: w.any.Owner()})
		must(w.any.Mutex("m").Lock(w.ctx))
		for c, want := range map[*recipes.Client]bool{w.any: true, namesake: false} {
			ctx, cancel := context.WithTimeout(w.ctx, time.Second)
			_, err := c.Mutex("m").Lock(ctx)
			cancel()
			if !errors.Is(err, context.DeadlineExceeded) || strings.Contains(err.Error(), "not reentrant") != want {
				t.Errorf("own lock: %v, error: %v", want, err)
			}
		}
	})
}
