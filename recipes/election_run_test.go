package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/recipes"
)

// The callback's result decides how Run continues, and others lead in between.
func TestRun(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var (
			mu      sync.Mutex
			leading int
			history []string
			wg      sync.WaitGroup
		)
		lead := func(who string, what ...error) func(context.Context, *recipes.Leadership) error {
			return func(ctx context.Context, l *recipes.Leadership) error {
				mu.Lock()
				leading++
				if leading != 1 || !l.Valid() || ctx.Err() != nil {
					t.Errorf("%s: %d lead, valid %v, %v", who, leading, l.Valid(), ctx.Err())
				}
				history = append(history, who)
				mu.Unlock()
				time.Sleep(time.Second)
				mu.Lock()
				defer mu.Unlock()
				leading--
				next := what[0]
				what = what[1:]
				return next
			}
		}
		boom := errors.New("boom")
		for i, what := range [][]error{
			{nil, nil, fmt.Errorf("enough: %w", recipes.ErrStandDown)},
			{boom, boom, recipes.ErrStandDown},
			{nil, nil, nil, nil, recipes.ErrStandDown},
		} {
			c, _ := w.process(recipes.Options{})
			who := string(rune('a' + i))
			wg.Go(func() {
				if err := c.Election("x").Run(w.ctx, who, lead(who, what...)); err != nil {
					t.Errorf("%s: Run returned %v", who, err)
				}
			})
			synctest.Wait() // they come in this order
			time.Sleep(time.Millisecond)
		}
		wg.Wait()
		if want := []string{"a", "b", "c", "a", "b", "c", "a", "c", "b", "c", "c"}; len(history) != len(want) || !slices.Equal(history[:4], want[:4]) {
			t.Errorf("they led in the order %q", history)
		}
		if ks := w.candidates("x"); len(ks) != 0 {
			t.Errorf("left in the wait queue: %v", ks)
		}
	})
}

// A callback that fails immediately backs off increasingly, and does not keep others from leading.
func TestRunBacksOff(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Minute)
		defer cancel()
		var at []time.Time
		err := c.Election("x").Run(ctx, "", func(context.Context, *recipes.Leadership) error {
			at = append(at, time.Now())
			return errors.New("boom")
		})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Run returned %v", err)
		}
		if len(at) < 12 || len(at) > 30 {
			t.Fatalf("%d terms in five minutes", len(at))
		}
		if first, last := at[1].Sub(at[0]), at[len(at)-1].Sub(at[len(at)-2]); first > time.Second || last < 15*time.Second || last > 31*time.Second {
			t.Errorf("the first pause was %v, the last %v", first, last)
		}
	})
}

// The backoff also grows for a callback that resigns before it returns an error.
func TestRunBacksOffAfterResign(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Minute)
		defer cancel()
		terms := 0
		c.Election("x").Run(ctx, "", func(ctx context.Context, l *recipes.Leadership) error {
			terms++
			check(t, l.Resign(ctx))
			return errors.New("boom")
		})
		if terms < 12 || terms > 30 {
			t.Errorf("%d terms in five minutes", terms)
		}
	})
}

// A value proclaimed after the term has ended is not used for the next term.
func TestProclaimTooLate(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		terms := 0
		check(t, c.Election("x").Run(w.ctx, "old", func(ctx context.Context, l *recipes.Leadership) error {
			if i := must(c.Election("x").Info(w.ctx)); i.Leader.Value != "old" {
				t.Errorf("term %d began with %q", terms, i.Leader.Value)
			}
			terms++
			if terms == 20 {
				return recipes.ErrStandDown
			}
			check(t, l.Resign(ctx))
			if err := l.Proclaim(ctx, "new"); !errors.Is(err, recipes.ErrReleased) {
				t.Errorf("Proclaim returned %v", err)
			}
			return nil
		}))
	})
}

// The leadership is released only after the callback returns, whatever cancelled its context: the end of Run, Resign,
// or a transfer request.
func TestRunWaitsForItsCallback(t *testing.T) {
	for name, end := range map[string]func(w *world, cancel func(), l *recipes.Leadership){
		"ctx":     func(_ *world, cancel func(), _ *recipes.Leadership) { cancel() },
		"resign":  func(w *world, _ func(), l *recipes.Leadership) { check(w.t, l.Resign(w.ctx)) },
		"release": func(w *world, _ func(), l *recipes.Leadership) { check(w.t, l.Release(w.ctx)) },
		"asked": func(w *world, _ func(), l *recipes.Leadership) {
			c, _ := w.process(recipes.Options{})
			go c.Election("x").Transfer(w.ctx, "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				a, _ := w.process(recipes.Options{Owner: "a"})
				b, _ := w.process(recipes.Options{Owner: "b"})
				ctx, cancel := context.WithCancel(w.ctx)
				defer cancel()
				ran := make(chan error, 1)
				var returned time.Time
				go func() {
					ran <- a.Election("x").Run(ctx, "", func(ctx context.Context, l *recipes.Leadership) error {
						go func() {
							time.Sleep(time.Second)
							end(w, cancel, l)
						}()
						<-ctx.Done()
						if name != "ctx" && !errors.Is(context.Cause(ctx), recipes.ErrReleased) {
							t.Errorf("the context was cancelled with %v", context.Cause(ctx))
						}
						for range 30 { // it takes its time, longer than the TTL
							time.Sleep(time.Second)
							if !l.Valid() || w.candidates("x")[0] != l.Key() {
								t.Error("the key was deleted while the callback ran")
							}
						}
						returned = time.Now()
						return recipes.ErrStandDown
					})
				}()
				time.Sleep(100 * time.Millisecond)
				l := must(b.Election("x").Campaign(w.ctx, ""))
				if d := time.Since(returned); returned.IsZero() || d > 10*time.Millisecond {
					t.Errorf("led %v after the callback returned", d)
				}
				if err := <-ran; err != nil {
					t.Errorf("Run returned %v", err)
				}
				check(t, l.Resign(w.ctx))
			})
		})
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

// A leader that is lost leads again, with the value it proclaimed last.
func TestRunResumesAfterLoss(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: ttl})
		ctx, cancel := context.WithCancel(w.ctx)
		terms := 0
		err := c.Election("x").Run(ctx, "first", func(ctx context.Context, l *recipes.Leadership) error {
			terms++
			for who, err := range c.Election("x").Observe(w.ctx) {
				if want := []string{"first", "second", "third"}[terms-1]; err != nil || who.Value != want || who.Fence != l.Fence() {
					t.Errorf("term %d: observed %+v, %v", terms, who, err)
				}
				break
			}
			switch terms {
			case 1:
				check(t, l.Proclaim(ctx, "second"))
				f.set(func(f *faults) { f.cut = true })
				<-ctx.Done()
				if l.Valid() || !errors.Is(context.Cause(ctx), recipes.ErrLost) {
					t.Errorf("valid %v, cause %v", l.Valid(), context.Cause(ctx))
				}
				f.heal()
			case 2:
				check(t, l.Proclaim(ctx, "third"))
				must(w.m.Client().Delete(w.ctx, l.Key()))
				<-ctx.Done()
			case 3:
				cancel()
			}
			return ctx.Err()
		})
		if !errors.Is(err, context.Canceled) || terms != 3 {
			t.Errorf("%d terms, then %v", terms, err)
		}
	})
}

// Close waits for the callback; its lease lives until then.
func TestCloseWaitsForLead(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{TTL: ttl})
		ran, began := make(chan error, 1), make(chan string, 1)
		var ended time.Time
		go func() {
			ran <- c.Election("x").Run(w.ctx, "", func(ctx context.Context, l *recipes.Leadership) error {
				began <- l.Key()
				<-ctx.Done()
				time.Sleep(ttl / 2)
				if !slices.Equal(w.candidates("x"), []string{l.Key()}) {
					t.Error("the key was deleted while the callback ran")
				}
				ended = time.Now()
				return ctx.Err()
			})
		}()
		<-began
		check(t, c.Close(w.ctx))
		if d := time.Since(ended); ended.IsZero() || d > time.Second {
			t.Errorf("Close returned %v after the callback", d)
		}
		if err := <-ran; !errors.Is(err, recipes.ErrClosed) {
			t.Errorf("Run returned %v", err)
		}
		if ks := w.candidates("x"); len(ks) != 0 {
			t.Errorf("left in the wait queue: %v", ks)
		}
	})
}
