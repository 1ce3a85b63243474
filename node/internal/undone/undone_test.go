//go:build full

package undone_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node/internal/undone"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// A site has a node that watches for undone work. Only that node reports to meter.
type site struct {
	*testing.T
	v       *nodetest.VirtualNode
	meter   observe.Meter
	follows atomic.Bool
}

func inSite(t *testing.T, test func(s *site)) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s := &site{T: t, v: v}
		p := v.Process("node", wiring.With(recipes.Options{}, wiring.Node{Meter: &s.meter}))
		go undone.Watch(p.Context(), p.Recipes(), func() bool { return !s.follows.Load() })
		test(s)
	})
}

// expect sleeps for d, and then requires one problem whose text has what, or none if that is empty.
func (s *site) expect(d time.Duration, when, what string) {
	s.Helper()
	time.Sleep(d)
	ps := s.meter.Alerts()
	if shown := len(ps) == 1 && strings.Contains(ps[0].What, what); len(ps) > 0 && what == "" || what != "" && !shown {
		s.Fatalf("%s: the problems are %v, want %q", when, ps, what)
	}
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) runSchedule(name string, takes time.Duration) *nodetest.Process {
	p := s.v.Process(name)
	go schedule.Run(p.Context(), p, "export", schedule.Every(time.Minute), func(ctx context.Context, _ *schedule.Job) error {
		select {
		case <-time.After(takes):
		case <-ctx.Done():
		}
		return ctx.Err()
	})
	return p
}

func TestOverdueSchedule(t *testing.T) {
	inSite(t, func(s *site) {
		const overdue = `schedule "export" is overdue`
		runs := recipes.NewQueue[any](s.v, "schedule/export")
		a := s.runSchedule("a", time.Hour)
		s.expect(3*time.Minute, "behind a long run", "")
		a.Crash()
		s.expect(time.Minute, "without a process", overdue)
		s.follows.Store(true)
		s.expect(11*time.Second, "on a follower", "")
		s.follows.Store(false)
		s.check(runs.Pause(s.Context()))
		s.expect(time.Minute, "while it is paused", "")
		s.check(runs.Resume(s.Context()))
		s.expect(31*time.Second, "after the pause", overdue)
		b := s.runSchedule("b", 0)
		s.expect(11*time.Second, "with a process", "")
		b.Crash()
		s.expect(9*time.Minute, "soon after a success", "")
		s.expect(2*time.Minute, "ten minutes after it", overdue)
		s.check(schedule.Remove(s.Context(), s.v, "export"))
		s.expect(11*time.Second, "after its removal", "")
	})
}

func TestDeadLettersWithoutConsumer(t *testing.T) {
	inSite(t, func(s *site) {
		consume := func(queue string, o recipes.QueueOptions) *nodetest.Process {
			p := s.v.Process(queue)
			q := recipes.NewQueue[int](p, queue, o)
			_, err := q.EnqueueAll(s.Context(), []int{1, 2, 3})
			s.check(err)
			go q.Consume(p.Context(), 1, func(context.Context, *recipes.Delivery[int]) error { return recipes.Reject("no") })
			return p
		}
		consumers := []*nodetest.Process{consume("mail", recipes.QueueOptions{}), consume("routine", recipes.QueueOptions{MaxDead: 2})}
		s.expect(time.Minute, "while the consumers report them", "")
		for _, p := range consumers {
			p.Crash()
		}
		s.expect(time.Minute, "after they have exited", `queue "mail" has dead letters`)
		_, err := recipes.NewQueue[int](s.v, "mail").DropAll(s.Context())
		s.check(err)
		s.expect(11*time.Second, "after they were dropped", "")
	})
}

func TestForgottenDrain(t *testing.T) {
	inSite(t, func(s *site) {
		ctx, web := s.Context(), s.v.Recipes().Service("web")
		register := func(id string) *recipes.Registration {
			r, err := s.v.Recipes().Register(ctx, recipes.Instance{Service: "web", ID: id, Addr: id + ":80"})
			s.check(err)
			return r
		}
		const problem = `no instance of service "web" serves`
		register("a")
		b := register("b")
		s.check(web.Drain(ctx, "a"))
		s.expect(5*time.Minute, "while another instance serves", "")
		s.check(b.Close(ctx))
		s.expect(59*time.Second, "within the first minute", "")
		s.expect(26*time.Second, "after a minute", problem)
		register("b")
		s.expect(15*time.Second, "when the other one is back", "")

		s.check(web.Drain(ctx, "b", recipes.DrainOptions{Force: true}))
		s.expect(5*time.Minute, "when the last one is drained by force", "")
		s.check(web.Undrain(ctx, "b"))
		s.check(web.Undrain(ctx, "a"))
		for _, id := range []string{"a", "b"} {
			_, err := s.v.Etcd().Put(ctx, "/quorate/v1/svc/%/drained/web/"+id, `{"places":[],"v":1}`)
			s.check(err)
		}
		s.expect(5*time.Minute, "with orders of version 1.7", "")
	})
}
