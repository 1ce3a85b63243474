package schedule_test

import (
	"context"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

type dueTime struct {
	Slot time.Time `json:"slot"`
}

func queueOf(src recipes.Source) *recipes.Queue[dueTime] {
	return recipes.NewQueue[dueTime](src, "schedule/report", recipes.QueueOptions{Strict: true})
}

func TestPausedKeepsTheNewest(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s, seen := &site{t: t, v: v}, 0
		begin := time.Now().Truncate(time.Second).Add(time.Second)
		sleepUntil(begin.Add(100 * time.Millisecond))
		p := s.start("a", schedule.Every(time.Second), time.Now)
		defer s.stop("a")
		q := queueOf(p)
		if err := q.Pause(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		triggered := time.Now()
		if err := schedule.Trigger(t.Context(), p, "report"); err != nil {
			t.Fatal(err)
		}
		sleepUntil(begin.Add(25500 * time.Millisecond))
		if n, err := q.Len(t.Context()); n != 2 {
			t.Errorf("the paused schedule has %d items: %v", n, err)
		}
		if err := q.Resume(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(400 * time.Millisecond)
		s.expect("after the pause", &seen, triggered, begin.Add(25*time.Second))
	})
}

// The due times are put in by hand, as by processes that prune nothing. A long triggered run is among them.
func TestOnlyTheNewestOfABacklog(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s, seen := &site{t: t, v: v, took: func() time.Duration { return 10 * time.Second }}, 0
		p := s.start("a", schedule.Every(1000*time.Hour), time.Now)
		defer s.stop("a")
		newest := time.Now()
		add := func(n int) {
			for range n {
				newest = newest.Add(time.Second)
				if _, err := queueOf(p).Enqueue(t.Context(), dueTime{newest}); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Second)
		}
		add(1)
		s.expect("the first", &seen, newest)
		add(25)
		triggered := time.Now()
		if err := schedule.Trigger(t.Context(), p, "report"); err != nil {
			t.Fatal(err)
		}
		add(5)
		time.Sleep(10 * time.Second)
		add(25)
		time.Sleep(30 * time.Second)
		s.expect("after two long runs", &seen, triggered, newest)
	})
}

func TestJobThatPanics(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		p, runs := v.Process("a"), 0
		sleepUntil(time.Now().Truncate(time.Second).Add(1100 * time.Millisecond))
		ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
		defer cancel()
		schedule.Run(ctx, p, "report", schedule.Every(time.Second), func(context.Context, *schedule.Job) error {
			runs++
			panic("no printer")
		}, schedule.Options{RecoverPanics: true})
		all, err := schedule.List(t.Context(), p)
		if err != nil || runs != 3 || all[0].Error != "panic: no printer" {
			t.Errorf("%d runs: %+v, %v", runs, all, err)
		}
	})
}

// Due times come faster than a slow process skips them, and skipping the first ones takes more than a minute.
func TestBacklogThatGrows(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s := &site{t: t, v: v}
		defer s.stop("a")
		for i := range 500 {
			if _, err := queueOf(v).Enqueue(t.Context(), dueTime{time.Now()}); err != nil {
				t.Fatal(err)
			}
			if i == 60 {
				s.start("a", schedule.Every(1000*time.Hour), time.Now).Faults(nodetest.Faults{Delay: 1, MaxDelay: 1500 * time.Millisecond})
			}
			if _, runs := s.since(0); runs > 0 {
				return
			}
			time.Sleep(time.Second)
		}
		t.Error("no run has begun")
	})
}
