//go:build full

package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

func onlyError[T any](_ T, err error) error { return err }

func TestPointerMarshalerKeepsValue(t *testing.T) {
	type refund struct{ Cents big.Int }
	inVirtualTime(t, func(t *testing.T, w *world) {
		sent := refund{*big.NewInt(4200)}
		q := recipes.NewQueue[refund](w.any, "r")
		must(q.Enqueue(w.ctx, sent))
		topic := recipes.NewTopic[refund](w.any, "r")
		must(topic.Publish(w.ctx, sent))
		set := setting.New(w.any, "set", refund{})
		must(set.Set(w.ctx, sent))
		updated := setting.New(w.any, "updated", sent)
		must(updated.Update(w.ctx, func(*refund) error { return nil }))
		for i, got := range []refund{must(q.Peek(w.ctx, 1))[0].Value, must(topic.Last(w.ctx, 1))[0].Value, set.Load(), updated.Load()} {
			if got.Cents.Int64() != 4200 {
				t.Errorf("value %d came back as %v", i, &got.Cents)
			}
		}
	})
}

func TestLostArgumentsAreLogged(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var rec eventRecorder
		c, _ := w.process(rec.options(t))
		q := recipes.NewQueue[int](c, "q", recipes.QueueOptions{})
		must(q.Enqueue(w.ctx, 1, recipes.ItemOptions{}, recipes.ItemOptions{}))
		c.Mutex("m", recipes.LockOptions{}, recipes.LockOptions{})
		must(setting.New(c, "s", 0).Set(w.ctx, 1, setting.SetOptions{}, setting.SetOptions{}))
		recipes.NewQueue[fmt.Stringer](c, "q")
		recipes.NewTopic[fmt.Stringer](c, "t")
		for text, want := range map[string]int{"QueueOptions": 0, "ItemOptions": 1, "LockOptions": 1, "SetOptions": 1, "fmt.Stringer": 1} {
			if got := rec.countInLog(text); got != want {
				t.Errorf("the log names %s %d times, want %d", text, got, want)
			}
		}
	})
}

func TestNegativeDelayMeansNow(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "q")
		must(q.Enqueue(w.ctx, 1))
		must(q.Enqueue(w.ctx, 2, recipes.ItemOptions{Delay: -time.Hour}))
		if got := collect(w, q, 2); got[1].Value != 2 {
			t.Errorf("delivered %+v", got)
		}
	})
}

func TestCancellationWithCauseMatchesCanceled(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "q")
		topic := recipes.NewTopic[int](c, "t")
		must(w.any.Mutex("m").Lock(w.ctx))
		calls := map[string]func(context.Context) error{
			"Lock":    func(ctx context.Context) error { return onlyError(c.Mutex("m").Lock(ctx)) },
			"Receive": func(ctx context.Context) error { return onlyError(q.Receive(ctx, 1)) },
			"Consume": func(ctx context.Context) error {
				return q.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error { return nil })
			},
			"Subscribe": func(ctx context.Context) error {
				return topic.Subscribe(ctx, "s", func(context.Context, *recipes.Message[int]) error { return nil })
			},
			"schedule.Run": func(ctx context.Context) error {
				return schedule.Run(ctx, c, "s", schedule.Every(time.Hour), func(context.Context, *schedule.Job) error { return nil })
			},
		}
		cancelEach := func() {
			for name, call := range calls {
				ctx, cancel := context.WithCancelCause(w.ctx)
				time.AfterFunc(time.Second, func() { cancel(errors.New("interrupt signal received")) })
				if err := call(ctx); !errors.Is(err, context.Canceled) {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
		cancelEach()
		f.set(func(f *faults) { f.cut = true })
		calls["Enqueue"] = func(ctx context.Context) error { return onlyError(q.Enqueue(ctx, 1)) }
		calls["Publish"] = func(ctx context.Context) error { return onlyError(topic.Publish(ctx, 1)) }
		calls["Set"] = func(ctx context.Context) error { return onlyError(setting.New(c, "s", 0).Set(ctx, 1)) }
		cancelEach()
	})
}

func TestRecoverPanicsCoversReturnedError(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var typedNil *fs.PathError
		results := []error{typedNil, fmt.Errorf("open: %w", typedNil), errors.Join(recipes.RetryAfter(time.Hour), typedNil)}
		q := recipes.NewQueue[int](w.any, "q", recipes.QueueOptions{RecoverPanics: true, MaxAttempts: 1})
		must(q.EnqueueAll(w.ctx, []int{0, 1, 2}))
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
		defer cancel()
		q.Consume(ctx, 1, func(_ context.Context, d *recipes.Delivery[int]) error { return results[d.Value] })
		if dead := must(q.Info(w.ctx)).Dead; dead != len(results) {
			t.Errorf("%d dead letters, want %d", dead, len(results))
		}
	})
}
