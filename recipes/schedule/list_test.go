package schedule_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// A triggered run begins at once, or after the one under way. It neither replaces a slot nor
// makes one overdue, and List shows what runs and what ran.
func TestTrigger(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		if err := schedule.Trigger(ctx, v, "nightly/a"); !errors.Is(err, schedule.ErrNotFound) {
			t.Errorf("before anybody ran it: %v", err)
		}
		if all, err := schedule.List(ctx, v); err != nil || len(all) != 0 {
			t.Errorf("before anybody ran it: %v, %v", all, err)
		}
		hour := time.Now().Truncate(time.Hour).Add(time.Hour)
		sleepUntil(hour.Add(-30 * time.Minute))
		type begun struct {
			job schedule.Job
			at  time.Time
		}
		var mu sync.Mutex // guards runs
		runs, done := []begun{}, make(chan error)
		p := v.Process("a")
		go func() {
			done <- schedule.Run(p.Context(), p, "nightly/a", schedule.Every(time.Hour), func(_ context.Context, job *schedule.Job) error {
				mu.Lock()
				runs = append(runs, begun{*job, time.Now()})
				mu.Unlock()
				time.Sleep(10 * time.Second)
				return errors.New("no paper")
			})
		}()
		time.Sleep(time.Second)
		trigger := func() {
			if err := schedule.Trigger(ctx, v, "nightly/a"); err != nil {
				t.Error(err)
			}
		}
		show := func() schedule.Info {
			all, err := schedule.List(ctx, v)
			if err != nil || len(all) != 1 || all[0].Name != "nightly/a" {
				t.Fatal(all, err)
			}
			return all[0]
		}
		if in := show(); !in.Next.Equal(hour) || in.By != "" || !in.Began.IsZero() {
			t.Errorf("before the first run: %+v", in)
		}
		trigger()
		time.Sleep(time.Second)
		if in := show(); !in.Triggered || in.By != "a" || in.Began.IsZero() || !in.Ended.IsZero() {
			t.Errorf("while it runs: %+v", in)
		}
		time.Sleep(time.Minute)
		if in := show(); in.Ended.IsZero() || in.Error != "no paper" || !in.Next.Equal(hour) {
			t.Errorf("after a triggered run: %+v", in)
		}
		sleepUntil(hour.Add(-2 * time.Second))
		trigger()
		sleepUntil(hour.Add(time.Second)) // the slot waits
		trigger()
		sleepUntil(hour.Add(time.Minute))
		mu.Lock()
		runs = slices.Clone(runs)
		mu.Unlock()
		if len(runs) != 4 {
			t.Fatalf("%d runs, want 4", len(runs))
		}
		for i, want := range []struct {
			triggered bool
			at        time.Time
		}{
			{true, hour.Add(-30*time.Minute + time.Second)}, {true, hour.Add(-2 * time.Second)},
			{false, hour.Add(8 * time.Second)}, {true, hour.Add(18 * time.Second)},
		} {
			if x := runs[i]; x.job.Triggered != want.triggered || x.at.Sub(want.at).Abs() > time.Second {
				t.Errorf("run %d began at %v, triggered %v; want %+v", i, x.at, x.job.Triggered, want)
			}
		}
		if in := show(); !in.Next.Equal(hour.Add(time.Hour)) {
			t.Errorf("the next slot: %+v", in)
		}
		p.Crash()
		<-done
	})
}

// A read survives an unreachable member, and returns when the client is closed.
func TestReadsOfAFailingMember(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		v.LoseLeader(3 * time.Second)
		if err := schedule.Trigger(t.Context(), v, "report"); !errors.Is(err, schedule.ErrNotFound) {
			t.Errorf("during an election: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		p := v.Process("ended")
		p.Crash()
		p.Recipes().Close(ctx)
		if err := schedule.Trigger(ctx, p, "report"); !errors.Is(err, recipes.ErrClosed) {
			t.Errorf("after the end of the client: %v", err)
		}
	})
}
