package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// Every process that receives item 3 crashes, along with its other deliveries.
func TestPoisonTakesNoNeighbours(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		o := recipes.QueueOptions{MaxAttempts: 3, TTL: 2 * time.Second}
		q := recipes.NewQueue[int](w.any, "a", o)
		must(q.EnqueueAll(w.ctx, []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11}))
		deaths := 0
		for must(q.Len(w.ctx)) > 0 {
			c, f := w.process(recipes.Options{})
			ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
			recipes.NewQueue[int](c, "a", o).Consume(ctx, 8, func(_ context.Context, d *recipes.Delivery[int]) error {
				time.Sleep(25 * time.Millisecond)
				if d.Value == 3 {
					deaths++
					f.set(func(f *faults) { f.cut = true })
				}
				time.Sleep(25 * time.Millisecond)
				return nil
			})
			cancel()
		}
		dead := must(q.DeadLetters(w.ctx, 20))
		if deaths != 3 || len(dead) != 1 || dead[0].Value != 3 {
			t.Fatalf("after %d deaths the dead letters are %+v", deaths, dead)
		}
		if dead[0].Attempt != deaths {
			t.Errorf("the dead letter shows %d attempts", dead[0].Attempt)
		}
	})
}

// A busy consumer drains to handle a suspect item in isolation.
func TestSuspectAtABusyConsumer(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a")
		must(q.Enqueue(w.ctx, -1))
		c, _ := w.process(recipes.Options{})
		must(recipes.NewQueue[int](c, "a").Receive(w.ctx, 1))
		c.Close(w.ctx)
		c, _ = w.process(recipes.Options{})
		must(recipes.NewQueue[int](c, "a").Receive(w.ctx, 1))
		time.AfterFunc(time.Second, func() { c.Close(w.ctx) })
		must(q.EnqueueAll(w.ctx, make([]int, 100)))
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		var begun atomic.Int64
		q.Consume(ctx, 4, func(_ context.Context, d *recipes.Delivery[int]) error {
			time.Sleep(time.Duration(200+7*begun.Add(1)) * time.Millisecond)
			if d.Value < 0 {
				if i := must(q.Info(w.ctx)); i.Taken != 1 || i.Ready < 50 || i.Isolated != 1 || !i.Working[0].Isolated {
					t.Errorf("while the suspect is handled, %d items are taken and %d ready", i.Taken, i.Ready)
				}
				cancel()
			}
			return nil
		})
	})
}

func TestRetriesAreSpread(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a", recipes.QueueOptions{Backoff: 4 * time.Second})
		must(q.EnqueueAll(w.ctx, make([]int, 50)))
		all := must(q.Receive(w.ctx, 50))
		failed := time.Now()
		for _, d := range all {
			d.Settle(errors.New("no such host"))
		}
		var after []time.Duration
		for range all {
			must(q.Receive(w.ctx, 1))
			after = append(after, time.Since(failed))
		}
		first, last := slices.Min(after), slices.Max(after)
		if first < 4*time.Second || last > 5100*time.Millisecond || last-first < 500*time.Millisecond {
			t.Errorf("the retries came after %v to %v", first, last)
		}
	})
}

func TestMaxDead(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		o := recipes.QueueOptions{MaxDead: 3}
		q := recipes.NewQueue[string](w.any, "a", o)
		large := strings.Repeat("x", 2000)
		must(q.Enqueue(w.ctx, large, recipes.ItemOptions{ID: "awaited"}))
		must(q.Enqueue(w.ctx, "", recipes.ItemOptions{After: []string{"awaited"}}))
		must(q.EnqueueAll(w.ctx, slices.Repeat([]string{large}, 70), recipes.ItemOptions{ID: "n"}))
		c, _ := w.process(recipes.Options{})
		reject := func(n int) {
			for range n {
				must(recipes.NewQueue[string](c, "a", o).Receive(w.ctx, 1))[0].Settle(recipes.Reject("no"))
			}
		}
		expect := func(dropped int64, want ...string) {
			t.Helper()
			var got []string
			for _, it := range must(q.DeadLetters(w.ctx, 100)) {
				got = append(got, it.ID)
			}
			if i := must(q.Info(w.ctx)); !slices.Equal(got, want) || i.Dropped != dropped || i.Waiting != 1 {
				t.Fatalf("the dead letters are %v: %+v", got, i)
			}
		}
		reject(65)
		time.Sleep(time.Second)
		expect(61, "n/63", "n/62", "n/61", "awaited")
		reject(6)
		c.Close(w.ctx)
		expect(67, "n/69", "n/68", "n/67", "awaited")
		if left := keysUnder(t, w.m.Client(), queueKeys+"a/payload/"); len(left) != 4 {
			t.Errorf("%d payloads are left", len(left))
		}
		if _, err := q.Enqueue(w.ctx, "", recipes.ItemOptions{After: []string{"n/30"}}); !errors.Is(err, recipes.ErrOption) {
			t.Errorf("waiting for a dropped dead letter: %v", err)
		}
	})
}

// A finished item whose ack finds no majority runs again, and the log says why.
func TestFinishedWithoutMajority(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var log transcript
		c, f := w.process(recipes.Options{Drain: time.Minute, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		q := recipes.NewQueue[int](c, "a")
		must(q.Enqueue(w.ctx, 1))
		ctx, stop := context.WithCancel(w.ctx)
		defer stop()
		q.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error {
			stop()
			f.set(func(f *faults) { f.cut = true })
			return nil
		})
		if !strings.Contains(log.String(), "all machines are stopped at once") {
			t.Errorf("the log: %s", &log)
		}
	})
}

// A transcript collects what several goroutines write.
type transcript struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *transcript) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(b)
}

func (s *transcript) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

// A deployment is a program in two builds: the old one decodes only numbers.
type deployment struct {
	w                    *world
	items, messages, log transcript
}

// deploy starts a process of the build whose payload is T. Its handlers panic at 13: always at the item, and at
// the first call for the message.
func deploy[T any](p *deployment) (stop func()) {
	c, _ := p.w.process(recipes.Options{Logger: slog.New(slog.NewTextHandler(&p.log, nil))})
	ctx, cancel := context.WithCancel(p.w.ctx)
	var running sync.WaitGroup
	running.Go(func() {
		o := recipes.QueueOptions{RecoverPanics: true, MaxDead: 10, MaxAttempts: 5}
		recipes.NewQueue[T](c, "jobs", o).Consume(ctx, 8, func(_ context.Context, d *recipes.Delivery[T]) error {
			if fmt.Sprint(d.Value) == "13" {
				panic("unlucky")
			}
			fmt.Fprint(&p.items, d.Value, " ")
			return nil
		})
	})
	running.Go(func() {
		recipes.NewTopic[T](c, "news").Subscribe(ctx, "billing", func(_ context.Context, m *recipes.Message[T]) error {
			if fmt.Sprint(m.Value) == "13" && m.Attempt == 1 {
				panic("unlucky")
			}
			fmt.Fprint(&p.messages, strings.Repeat("missed ", int(m.Missed)), m.Value, " ")
			return nil
		}, recipes.SubscribeOptions{RecoverPanics: true, RetryUndecodable: true})
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func TestRollingDeploy(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		p := &deployment{w: w}
		first, second := deploy[int](p), deploy[int](p)
		jobs := recipes.NewQueue[any](w.any, "jobs")
		for _, v := range []any{1, "two", 3, 13, 5} {
			must(jobs.Enqueue(w.ctx, v, recipes.ItemOptions{Key: "k"}))
			must(recipes.NewTopic[any](w.any, "news").Publish(w.ctx, v))
		}
		time.Sleep(2 * time.Second)
		first()
		defer deploy[any](p)()
		time.Sleep(3 * time.Second)
		if got := p.messages.String(); got != "1 two 3 13 5 " {
			t.Errorf("alongside an old build, the messages are %s", got)
		}
		second()
		defer deploy[any](p)()
		time.Sleep(30 * time.Second)
		if got := p.items.String(); got != "1 two 3 5 " {
			t.Errorf("the items are %s", got)
		}
		if dead := must(jobs.DeadLetters(w.ctx, 5)); len(dead) != 1 || dead[0].Why != "panic: unlucky" || dead[0].Attempt != 5 {
			t.Errorf("the dead letters are %+v", dead)
		}
		if !strings.Contains(p.log.String(), "queue_poison_test.go") {
			t.Errorf("the log has no stack: %s", &p.log)
		}
	})
}

func TestUndecodableUntilKeep(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		p := &deployment{w: w}
		defer deploy[int](p)()
		news := recipes.NewTopic[any](w.any, "news", recipes.TopicOptions{Keep: time.Minute})
		must(news.Publish(w.ctx, "one"))
		time.Sleep(50 * time.Second)
		must(news.Publish(w.ctx, 2))
		time.Sleep(20 * time.Second)
		if got := p.messages.String(); got != "missed 2 " {
			t.Errorf("the messages are %s", got)
		}
	})
}

// An old build gets the job of a new one, and stops soon after.
func TestUndecodableJobWaitsForNewBuild(t *testing.T) {
	for o, want := range map[recipes.QueueOptions]error{{}: nil, {MaxAttempts: -1}: recipes.ErrDead, {MaxAttempts: -1, RetryUndecodable: true}: nil} {
		nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
			next := recipes.NewQueue[string](v, "q", o)
			ref := must(next.Enqueue(t.Context(), "new", recipes.ItemOptions{Retain: time.Hour})).Ref
			old, stop := context.WithTimeout(t.Context(), 3*time.Second)
			defer stop()
			recipes.NewQueue[int](v.Process("old"), "q", o).Consume(old, 1, func(context.Context, *recipes.Delivery[int]) error { return nil })
			go next.Consume(v.Self().Context(), 1, func(context.Context, *recipes.Delivery[string]) error { return nil })
			if _, err := next.Wait(t.Context(), ref); !errors.Is(err, want) {
				t.Errorf("%+v: got %v, want %v", o, err, want)
			}
		})
	}
}
