package schedule_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// An alertSite runs a schedule that is due in the distant future. The test triggers its runs.
type alertSite struct {
	t     *testing.T
	v     *nodetest.VirtualNode
	meter observe.Meter
	runs  *recipes.Queue[any]

	skips atomic.Int64 // events run_skipped

	fails atomic.Bool
	takes atomic.Int64 // the duration of a run
	ahead atomic.Int64 // of the processes' clocks
}

func inAlertSite(t *testing.T, test func(s *alertSite)) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		test(&alertSite{t: t, v: v, runs: recipes.NewQueue[any](v, "schedule/backup")})
	})
}

func (s *alertSite) start(name string, when schedule.When, o schedule.Options) *nodetest.Process {
	p := s.v.Process(name, wiring.With(recipes.Options{Notify: s.countSkips}, wiring.Node{Meter: &s.meter}))
	go schedule.Run(p.Context(), p, "backup", when, func(ctx context.Context, _ *schedule.Job) error {
		if !wait.Sleep(ctx, time.Duration(s.takes.Load())) {
			return ctx.Err()
		}
		if s.fails.Load() {
			return errors.New("no tape")
		}
		return nil
	}, withClock(o, func() time.Time { return time.Now().Add(time.Duration(s.ahead.Load())) }))
	time.Sleep(time.Second)
	return p
}

func (s *alertSite) countSkips(e recipes.Event) {
	if e.Type == "run_skipped" {
		s.skips.Add(1)
	}
}

var never = schedule.Every(1_000_000 * time.Hour)

func (s *alertSite) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *alertSite) trigger(fails bool, takes time.Duration) {
	s.fails.Store(fails)
	s.takes.Store(int64(takes))
	s.check(schedule.Trigger(s.t.Context(), s.v, "backup"))
}

// expect sleeps for d. Then the last run must be in that state, and work-undone must have a cause that begins with why.
// If why is empty, there must be no problem.
func (s *alertSite) expect(d time.Duration, when string, state schedule.RunState, why string) schedule.Info {
	s.t.Helper()
	time.Sleep(d)
	all, err := schedule.List(s.t.Context(), s.v)
	s.check(err)
	if all[0].State != state {
		s.t.Fatalf("%s: the schedule is %+v, want the state %s", when, all[0], state)
	}
	ps := s.meter.Alerts()
	shown := len(ps) == 1 && ps[0].Code == "work-undone" && strings.HasPrefix(ps[0].Why, why)
	if (why == "" && len(ps) > 0) || (why != "" && !shown) {
		s.t.Fatalf("%s: the problems are %v, want the cause %q", when, ps, why)
	}
	return all[0]
}

func TestFailedRunIsUndone(t *testing.T) {
	inAlertSite(t, func(s *alertSite) {
		s.start("a", never, schedule.Options{})
		s.trigger(true, 0)
		s.expect(15*time.Second, "right after a failure", schedule.RunFailed, "")
		s.expect(10*time.Second, "after a failure", schedule.RunFailed, "no tape")
		s.trigger(false, time.Minute)
		if in := s.expect(50*time.Second, "during the next run", schedule.RunRunning, "no tape"); in.PriorError != "no tape" || in.Error != "" {
			s.t.Errorf("during the next run: %+v", in)
		}
		if in := s.expect(11*time.Second, "after a success", schedule.RunDone, ""); in.PriorError != "" {
			s.t.Errorf("after a success: %+v", in)
		}
		s.trigger(true, 0)
		s.expect(time.Minute, "a failure soon after a success", schedule.RunFailed, "")
		s.ahead.Store(int64(9 * time.Minute))
		s.expect(90*time.Second, "ten minutes after the success", schedule.RunFailed, "no tape")
	})
}

func TestUndoneRunClearsUnattended(t *testing.T) {
	inAlertSite(t, func(s *alertSite) {
		s.start("a", never, schedule.Options{})
		s.trigger(true, 0)
		s.expect(25*time.Second, "after a failure", schedule.RunFailed, "no tape")
		s.check(s.runs.Pause(s.t.Context()))
		s.expect(time.Second, "after a pause", schedule.RunFailed, "")
		s.check(s.runs.Resume(s.t.Context()))
		s.ahead.Store(int64(7*24*time.Hour - 2*time.Minute))
		s.expect(25*time.Second, "within a week", schedule.RunFailed, "no tape")
		s.expect(150*time.Second, "after a week", schedule.RunFailed, "")
		s.trigger(false, time.Minute)
		s.expect(50*time.Second, "during the next run", schedule.RunRunning, "")
	})
}

func TestCancelledRunIsNoProblem(t *testing.T) {
	inAlertSite(t, func(s *alertSite) {
		s.start("a", never, schedule.Options{})
		s.trigger(false, time.Hour)
		s.expect(2*time.Minute, "a long run", schedule.RunRunning, "")
		page, err := s.runs.Jobs(s.t.Context())
		s.check(err)
		s.check(s.runs.Cancel(s.t.Context(), page.Jobs[0].Ref))
		s.expect(time.Hour, "a cancelled run", schedule.RunAbandoned, "")
		s.trigger(false, time.Minute)
		during := s.expect(50*time.Second, "during the next run", schedule.RunRunning, "")
		after := s.expect(11*time.Second, "after a success", schedule.RunDone, "")
		if !strings.Contains(during.PriorError, "cancelled") || after.PriorError != "" {
			t.Errorf("the prior error is %q, and then %q", during.PriorError, after.PriorError)
		}
	})
}

// A run whose process dies is interrupted, until the next process starts it again or gives it up.
func TestInterruptedRun(t *testing.T) {
	for name, o := range map[string]schedule.Options{"restarted": {}, "late": {Late: 5 * time.Second}, "once": {Once: true}} {
		t.Run(name, func(t *testing.T) {
			inAlertSite(t, func(s *alertSite) {
				const period = 5 * time.Minute
				s.takes.Store(int64(time.Hour))
				a := s.start("a", schedule.Every(period), o)
				due := time.Now().Truncate(period).Add(period)
				sleepUntil(due)
				if in := s.expect(70*time.Second, "a long run", schedule.RunRunning, ""); !in.Next.Equal(due.Add(period)) {
					s.t.Errorf("during the run of %v, the next is at %v", due, in.Next)
				}
				a.Crash()
				s.expect(30*time.Second, "without a process", schedule.RunInterrupted, "")
				s.start("b", schedule.Every(period), o)
				if name == "restarted" {
					s.expect(45*time.Second, "on the next process", schedule.RunRunning, "")
				} else {
					s.expect(45*time.Second, "on the next process", schedule.RunAbandoned, "abandoned")
				}
			})
		})
	}
}

func TestLateRunIsLost(t *testing.T) {
	inAlertSite(t, func(s *alertSite) {
		const period = 2 * time.Minute
		when, o := schedule.Every(period), schedule.Options{Late: 5 * time.Second}
		a := s.start("a", when, o)
		s.check(s.runs.Pause(s.t.Context()))
		time.Sleep(period) // one due time waits in the queue when the site goes off
		a.Crash()
		s.check(s.runs.Resume(s.t.Context()))
		due := time.Now().Truncate(period).Add(2 * period)
		sleepUntil(due.Add(10 * time.Second))
		s.start("b", when, o)
		in := s.expect(25*time.Second, "after the gap", "", "skipped: the run of "+due.UTC().Format(time.RFC3339))
		if !in.Next.Equal(due.Add(period)) || s.skips.Load() != 1 || in.Skipped == "" {
			s.t.Errorf("after %d events, the schedule is %+v", s.skips.Load(), in)
		}
		s.check(s.runs.Pause(s.t.Context()))
		s.expect(time.Second, "after a pause", "", "")
		s.check(s.runs.Resume(s.t.Context()))
		s.expect(25*time.Second, "after the pause", "", "skipped")
		s.expect(time.Minute, "after a success", schedule.RunDone, "")
	})
}

func TestPauseClearsScheduleProblems(t *testing.T) {
	wantCode := func(s *alertSite, d time.Duration, code string) {
		s.t.Helper()
		time.Sleep(d)
		if ps := s.meter.Alerts(); (code == "") != (len(ps) == 0) || code != "" && !slices.ContainsFunc(ps, func(p problem.Problem) bool { return p.Code == code }) {
			s.t.Fatalf("the problems are %v, want %q", ps, code)
		}
	}
	for code, cause := range map[string]func(s *alertSite){
		"schedule-failing": func(s *alertSite) {
			s.start("a", never, schedule.Options{})
			for range 3 {
				s.trigger(true, 0)
			}
		},
		"schedule-overrun": func(s *alertSite) {
			p := s.v.Process("a", wiring.With(recipes.Options{TTL: time.Hour}, wiring.Node{Meter: &s.meter}))
			go schedule.Run(p.Context(), p, "backup", never, func(context.Context, *schedule.Job) error {
				<-p.Context().Done()
				return nil
			}, schedule.Options{TimeLimit: time.Second})
			time.Sleep(time.Second)
			s.trigger(false, 0)
		},
	} {
		t.Run(code, func(t *testing.T) {
			inAlertSite(t, func(s *alertSite) {
				cause(s)
				wantCode(s, 15*time.Second, code)
				s.check(s.runs.Pause(s.t.Context()))
				wantCode(s, 11*time.Second, "")
				s.check(s.runs.Resume(s.t.Context()))
				wantCode(s, 11*time.Second, code)
			})
		})
	}
}
