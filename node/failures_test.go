package node_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

type unwanted struct{}

func (unwanted) Validate() error { return errors.New("reason of the setting") }

// Failures reach the node's log, events and metrics, from its own process and through its socket.
func TestFailuresReachTheNode(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"own", "socket"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			check := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			log, err := os.Create(filepath.Join(t.TempDir(), "log"))
			check(log, err)
			t.Cleanup(func() { log.Close() })
			n := start(t, node.Config{Logger: slog.New(slog.NewTextHandler(log, nil))})
			ctx, stop := context.WithCancel(testContext(t, 2*time.Minute))
			c := n.Recipes()
			if way == "socket" {
				c, err = node.Dial(ctx, n.Socket())
				check(c, err)
				defer c.Close(context.Background())
			}
			await := func(lines ...string) {
				t.Helper()
				for _, line := range lines {
					for text := []byte(nil); !strings.Contains(string(text), "\n"+line+"\n"); wait.Backoff(ctx, 1) {
						r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://node/metrics", nil)
						r.Close = true
						resp, err := web.UnixTransport(n.Socket()).RoundTrip(r)
						if err != nil {
							t.Fatalf("%v; %s is not in\n%s", err, line, text)
						}
						text, _ = io.ReadAll(resp.Body)
						resp.Body.Close()
					}
				}
			}
			await(`quorate_events_total{type="leadership_lost"} 0`, `quorate_events_total{type="item_dead"} 0`)

			var running sync.WaitGroup
			defer running.Wait()
			defer stop()
			q := recipes.NewQueue[int](c, "jobs", recipes.QueueOptions{MaxAttempts: 1})
			check(q.EnqueueAll(ctx, []int{0, 1}))
			running.Go(func() {
				q.Consume(ctx, 1, func(_ context.Context, d *recipes.Delivery[int]) error {
					return []error{errors.New("reason of the item"), nil}[d.Value]
				})
			})
			running.Go(func() {
				schedule.Run(ctx, c, "tick", schedule.Every(time.Second), func(context.Context, *schedule.Job) error { return errors.New("reason of the run") })
			})
			check(setting.New(c, "limits", map[string]int{}).Set(ctx, map[string]int{}))
			running.Go(func() {
				for range setting.New(c, "limits", unwanted{}).Watch(ctx) {
				}
			})
			l, err := c.Election("vip").Campaign(ctx, "a")
			check(l, err)
			check(n.Etcd().Delete(ctx, l.Key()))

			missing := map[string]string{"item_dead": "reason of the item", "run_failed": "reason of the run", "setting_refused": "reason of the setting"}
			for e, err := range n.Events(ctx) {
				if err != nil {
					t.Fatalf("no events %v", missing)
				}
				reason, wanted := missing[e.Type]
				logged, _ := os.ReadFile(log.Name())
				if wanted && (!strings.Contains(e.Error, reason) || strings.Contains(e.Text, reason) || !strings.Contains(string(logged), reason)) {
					t.Errorf("the event is %+v, and the log\n%s", e, logged)
				}
				delete(missing, e.Type)
				if len(missing) == 0 {
					break
				}
			}
			await(`quorate_events_total{type="leadership_lost"} 1`, `quorate_hold_seconds_count{kind="leadership"} 1`,
				`quorate_queue_handled_total{queue="jobs",result="dead"} 1`, `quorate_queue_handled_total{queue="jobs",result="done"} 1`)
		})
	}
}

// Close lets a running handler finish, while the node still works.
func TestCloseDrains(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{Drain: time.Hour})
	ctx := testContext(t, 2*time.Minute)
	q := recipes.NewQueue[int](n, "jobs")
	if _, err := q.Enqueue(ctx, 1); err != nil {
		t.Fatal(err)
	}
	closed := make(chan error, 1)
	err := q.Consume(ctx, 1, func(working context.Context, d *recipes.Delivery[int]) error {
		go func() { closed <- n.Close() }()
		recipes.NewQueue[int](n, "idle").Consume(ctx, 1, nil) // returns when Close has begun
		if _, err := q.Enqueue(working, 2); err != nil {
			t.Error(err)
		}
		if err := d.Settle(nil); err != nil {
			t.Error(err)
		}
		return nil
	})
	if !errors.Is(err, recipes.ErrClosed) || <-closed != nil {
		t.Errorf("Consume has returned %v, or Close has failed", err)
	}
}
