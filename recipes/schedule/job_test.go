package schedule_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// fixedTimes is due at set times.
type fixedTimes []time.Time

func (f fixedTimes) Next(t time.Time) time.Time {
	for _, at := range f {
		if at.After(t) {
			return at
		}
	}
	return time.Time{}
}

// Run returns nil once the last slot is over, in each process, and at once in a later one.
func TestWhenEnds(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		first := time.Now().Truncate(time.Minute).Add(time.Minute)
		when := fixedTimes{first, first.Add(time.Minute)}
		runs, ended := make(chan time.Time, 10), make(chan error, 3)
		start := func(name string) {
			p := v.Process(name)
			go func() {
				ended <- schedule.Run(p.Context(), p, "x", when, func(_ context.Context, job *schedule.Job) error {
					time.Sleep(20 * time.Second)
					runs <- job.Slot
					return nil
				})
			}()
		}
		start("a")
		start("b")
		sleepUntil(first.Add(70 * time.Second))
		if len(ended) > 0 {
			t.Error("Run returned while the last run was under way")
		}
		time.Sleep(20 * time.Second)
		start("c")
		for range 3 {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
		if len(runs) != 2 {
			t.Errorf("%d runs of two slots", len(runs))
		}
	})
}

// A job that fails is not run again, and what it gave to OnAck does not happen. Operations that
// the server refuses are an error of the run. Guard holds during a run, and fences grow.
func TestJob(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		p, n := v.Process("a"), 0
		var guard clientv3.Cmp
		fence := int64(0)
		done := make(chan error)
		go func() {
			done <- schedule.Run(p.Context(), p, "x", schedule.Every(time.Minute), func(ctx context.Context, job *schedule.Job) error {
				n++
				if job.Fence() <= fence || job.Attempt != 1 {
					t.Errorf("run %d: fence %d after %d, attempt %d", n, job.Fence(), fence, job.Attempt)
				}
				fence, guard = job.Fence(), job.Guard()
				if r, err := p.Etcd().Txn(ctx).If(guard).Commit(); err != nil || !r.Succeeded {
					t.Errorf("the guard of a run: %v, %v", r, err)
				}
				switch n {
				case 1:
					job.OnAck(clientv3.OpPut("failed", ""))
					return errors.New("no paper")
				case 2:
					job.OnAck(clientv3.OpPut("refused", "1"), clientv3.OpPut("refused", "2"))
				case 3:
					job.OnAck(clientv3.OpPut("done", ""))
				}
				return nil
			})
		}()
		last := func() string {
			r, err := v.Etcd().Get(ctx, "/quorate/v1/sched/x/last")
			if err != nil || len(r.Kvs) != 1 {
				t.Fatal(r, err)
			}
			return string(r.Kvs[0].Value)
		}
		sleepUntil(time.Now().Truncate(time.Minute).Add(90 * time.Second))
		if s := last(); !strings.Contains(s, `"error":"no paper"`) {
			t.Errorf("after an error: %s", s)
		}
		time.Sleep(time.Minute)
		if s := last(); !strings.Contains(s, "duplicate key") {
			t.Errorf("after refused operations: %s", s)
		}
		time.Sleep(time.Minute)
		if s := last(); strings.Contains(s, "error") || n != 3 {
			t.Errorf("after %d runs: %s", n, s)
		}
		for key, want := range map[string]int64{"failed": 0, "refused": 0, "done": 1} {
			if r, err := v.Etcd().Get(ctx, key); err != nil || r.Count != want {
				t.Errorf("%s: %d keys, %v", key, r.Count, err)
			}
		}
		if r, err := v.Etcd().Txn(ctx).If(guard).Commit(); err != nil || r.Succeeded {
			t.Errorf("the guard of a run that is over: %v, %v", r, err)
		}
		p.Crash()
		<-done
	})
}

// With Late, a slot that waited too long is left out.
func TestLate(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s, seen := &site{t: t, v: v}, 0
		hour := time.Now().Truncate(time.Hour).Add(time.Hour)
		s.start("a", schedule.Every(time.Hour), time.Now)
		sleepUntil(hour.Add(time.Minute))
		s.expect("in time", &seen, hour)
		s.stop("a")
		sleepUntil(hour.Add(90 * time.Minute))
		s.start("a", schedule.Every(time.Hour), time.Now, schedule.Options{Late: 20 * time.Minute})
		sleepUntil(hour.Add(2*time.Hour + time.Minute))
		s.expect("half an hour late", &seen, hour.Add(2*time.Hour))
		s.stop("a")
	})
}

// fromNow is what cron libraries make of "@every 5m".
type fromNow time.Duration

func (d fromNow) Next(t time.Time) time.Time { return t.Add(time.Duration(d)).Truncate(time.Second) }

func TestRefused(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		for _, c := range []struct {
			name string
			when schedule.When
			opt  schedule.Options
			want error
		}{
			{"", schedule.Every(time.Hour), schedule.Options{}, recipes.ErrName},
			{strings.Repeat("x", 300), schedule.Every(time.Hour), schedule.Options{}, recipes.ErrName},
			{"x", nil, schedule.Options{}, recipes.ErrOption},
			{"x", schedule.Every(0), schedule.Options{}, recipes.ErrOption},
			{"x", schedule.Every(-time.Hour), schedule.Options{}, recipes.ErrOption},
			{"x", schedule.Every(time.Millisecond), schedule.Options{}, recipes.ErrOption},
			{"x", fromNow(5 * time.Minute), schedule.Options{}, recipes.ErrOption},
			{"x", schedule.Every(time.Hour), schedule.Options{Late: -1}, recipes.ErrOption},
			{"x", schedule.Every(time.Hour), schedule.Options{TTL: time.Millisecond}, recipes.ErrTTL},
		} {
			err := schedule.Run(t.Context(), v, c.name, c.when, func(context.Context, *schedule.Job) error { return nil }, c.opt)
			if !errors.Is(err, c.want) {
				t.Errorf("%.9q, %v, %+v: %v, want %v", c.name, c.when, c.opt, err, c.want)
			}
		}
		if err := schedule.Run(t.Context(), v, "x", schedule.Every(time.Hour), nil); !errors.Is(err, recipes.ErrOption) {
			t.Errorf("without a job: %v", err)
		}
	})
}

func TestCallsReportLostQuorum(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		v.LoseLeader(time.Minute)
		for name, call := range map[string]func(context.Context) error{
			"List":    func(ctx context.Context) error { _, err := schedule.List(ctx, v); return err },
			"Trigger": func(ctx context.Context) error { return schedule.Trigger(ctx, v, "nightly") },
			"Remove":  func(ctx context.Context) error { return schedule.Remove(ctx, v, "nightly") },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
			if err := call(ctx); !errors.Is(err, recipes.ErrNoQuorum) {
				t.Errorf("%s: got %v, want ErrNoQuorum", name, err)
			}
			cancel()
		}
	})
}
