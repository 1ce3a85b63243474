package recipes_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// An eventRecorder keeps the log of a client, and its events about items and messages.
type eventRecorder struct {
	mu     sync.Mutex
	log    string
	events []string // "type name error"
}

func (rec *eventRecorder) countInLog(text string) int {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	return strings.Count(rec.log, text)
}

func (rec *eventRecorder) Write(p []byte) (int, error) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.log += string(p)
	return len(p), nil
}

func (rec *eventRecorder) options(t *testing.T) recipes.Options {
	return recipes.Options{Logger: slog.New(slog.NewTextHandler(rec, nil)), Notify: func(e recipes.Event) {
		if !strings.HasPrefix(e.Type, "item_") && !strings.HasPrefix(e.Type, "message_") {
			return
		}
		if strings.Contains(e.Text, "private") || e.Fence == 0 {
			t.Errorf("the event is %+v", e)
		}
		rec.mu.Lock()
		defer rec.mu.Unlock()
		rec.events = append(rec.events, strings.TrimSpace(e.Type+" "+e.Name+" "+e.Error))
	}}
}

// Each failure is reported once, in the log and as an event whose Text has no user data.
func TestFailuresAreReported(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var rec eventRecorder
		c, _ := w.process(rec.options(t))
		ctx, cancel := context.WithCancel(w.ctx)
		var all sync.WaitGroup
		hang := func(ctx context.Context, attempt int) error {
			if attempt == 1 {
				<-ctx.Done()
			}
			return ctx.Err()
		}
		for name, handle := range map[string]func(context.Context, int) error{
			"good":  func(context.Context, int) error { return nil },
			"later": func(context.Context, int) error { return recipes.RetryAfter(time.Hour) },
			"bad":   func(context.Context, int) error { return errors.New("private error") },
			"never": func(context.Context, int) error { return recipes.Reject("private reason") },
			"hung":  hang, "slow": hang,
		} {
			o := recipes.QueueOptions{MaxAttempts: 2}
			if name == "slow" {
				o.TimeLimit = time.Second
			}
			q := recipes.NewQueue[string](c, name, o)
			must(q.Enqueue(ctx, "private value", recipes.ItemOptions{ID: "private ID"}))
			all.Go(func() {
				q.Consume(ctx, 1, func(ctx context.Context, d *recipes.Delivery[string]) error { return handle(ctx, d.Attempt) })
			})
		}
		received := recipes.NewQueue[int](c, "received")
		must(received.Enqueue(ctx, 1))
		if err := must(received.Receive(ctx, 1))[0].Settle(errors.New("private result")); err != nil {
			t.Fatal(err)
		}
		topic := recipes.NewTopic[int](c, "news")
		must(topic.Publish(ctx, 1))
		must(topic.Publish(ctx, 2))
		all.Go(func() {
			topic.Subscribe(ctx, "desk", func(ctx context.Context, m *recipes.Message[int]) error {
				switch {
				case m.Value == 2:
					return hang(ctx, 1)
				case m.Attempt == 1:
					return errors.New("private error")
				}
				return recipes.Reject("private reason")
			})
		})
		time.Sleep(45 * time.Second)
		hung := recipes.NewQueue[string](w.any, "hung")
		it := must(hung.Info(ctx)).Working[0]
		if err := hung.Break(ctx, it.ID, it.Fence); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		cancel()
		all.Wait()

		rec.mu.Lock()
		defer rec.mu.Unlock()
		want := []string{
			"item_broken hung", "item_dead bad private error", "item_dead never private reason",
			"item_failed bad private error", "item_failed received private result",
			"item_stuck hung", "item_timed_out slow", "message_failed news private error", "message_rejected news private reason", "message_stuck news",
		}
		slices.Sort(rec.events)
		if !slices.Equal(rec.events, want) {
			t.Errorf("the events are\n%q, want\n%q", rec.events, want)
		}
		if strings.Count(rec.log, "level=WARN") != len(want) || strings.Count(rec.log, `err="private`) != 6 {
			t.Errorf("the log is\n%s", rec.log)
		}
	})
}

// A trace stays with its item through a failure, and with its message in a batch of others.
func TestTraceparent(t *testing.T) {
	const trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a")
		must(q.Enqueue(w.ctx, 1, recipes.ItemOptions{Traceparent: trace, Tracestate: "acme=1"}))
		for _, result := range []error{errors.New("once more"), nil} {
			d := must(q.Receive(w.ctx, 1))[0]
			if err := d.Settle(result); err != nil || d.Traceparent != trace || d.Tracestate != "acme=1" {
				t.Errorf("%+v: %v", d.Item, err)
			}
		}
		topic := recipes.NewTopic[string](w.any, "a")
		var all sync.WaitGroup
		for _, v := range slices.Repeat([]string{"", trace, ""}, 5) {
			all.Go(func() { must(topic.Publish(w.ctx, v, recipes.PublishOptions{Traceparent: v, Tracestate: "acme=1"})) })
		}
		all.Wait()
		for _, m := range must(topic.Last(w.ctx, 15)) {
			if m.Traceparent != m.Value || (m.Tracestate == "acme=1") != (m.Value != "") {
				t.Errorf("%+v", m)
			}
		}
	})
}
