package diagnosis

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

// One failed query, or peers that start slightly late, cause no event. A lasting quorum loss does.
func TestQuorumLossIsDebounced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Reporter
		var leaderless Stopwatch
		reported := func(quorum bool, codes ...string) []string {
			now := Status{Quorum: quorum}
			for _, c := range codes {
				now.Problems = append(now.Problems, problem.Problem{Code: c})
			}
			leaderless.Set(!quorum)
			now.Problems = r.debounceQuorumLoss(now, leaderless.Elapsed())
			r.prev = now
			var out []string
			for _, p := range now.Problems {
				out = append(out, p.Code)
			}
			return out
		}
		for _, step := range []struct {
			what   string
			after  time.Duration
			quorum bool
			codes  []string
			want   []string
		}{
			{"doubt, at once", 0, true, []string{"no-quorum", "space-low"}, []string{"space-low"}},
			{"it has passed", time.Second, true, nil, nil},
			{"it begins anew", time.Second, true, []string{"no-quorum"}, nil},
			{"it stays", suspectQuorumGrace, true, []string{"no-quorum"}, []string{"no-quorum"}},
			{"the leader steps down", time.Millisecond, false, []string{"no-quorum"}, []string{"no-quorum"}},
			{"all are back", time.Second, true, nil, nil},
			{"no leader, at once", 0, false, []string{"no-quorum"}, nil},
			{"still none", absentGrace, false, []string{"no-quorum"}, []string{"no-quorum"}},
		} {
			time.Sleep(step.after)
			if got := reported(step.quorum, step.codes...); !slices.Equal(got, step.want) {
				t.Errorf("%s: %v, want %v", step.what, got, step.want)
			}
		}
	})
}

// Problems during startup pass in seconds, and cause no warning. Lasting ones do, as do all that need an operator.
func TestTransientProblems(t *testing.T) {
	t.Parallel()
	start := time.Unix(0, 0)
	waits, full := problem.Problem{Code: "settling"}, problem.Problem{Code: "space-low"}
	f := Facts{Phase: Waiting, Driver: &bootstrap.DriverStatus{Problems: []problem.Problem{waits}}}
	s := debouncer{}
	for _, tt := range []struct {
		at       time.Duration
		phase    Phase
		ps       []problem.Problem
		reported int
		begun    int
	}{
		{0, Waiting, []problem.Problem{waits, full}, 1, 1},
		{transientGrace - 1, Waiting, []problem.Problem{waits}, 0, 0},
		{transientGrace, Waiting, []problem.Problem{waits}, 1, 0},
		{transientGrace + 1, Running, nil, 0, 0},
		{transientGrace + 2, Running, []problem.Problem{waits}, 0, 1}, // once more
		{transientGrace + 3, Blocked, []problem.Problem{waits}, 1, 0}, // nothing continues automatically
	} {
		f.Phase = tt.phase
		if reported, begun := s.filter(tt.ps, f.isTransient, start.Add(tt.at)); len(reported) != tt.reported || len(begun) != tt.begun {
			t.Errorf("after %v: reported %v, begun %v", tt.at, reported, begun)
		}
	}
}

// Losing the second of five voters is reported like losing the first. An unchanged problem is reported once.
func TestEachLostVoterIsReported(t *testing.T) {
	r := &Reporter{Events: events.NewLog(), Log: slog.New(slog.DiscardHandler)}
	for _, what := range []string{"1 of 5 voters not there: n4", "1 of 5 voters not there: n4", "2 of 5 voters not there: n4, n5"} {
		now := Status{Problems: []problem.Problem{{Code: "voter-missing", What: what}, {Code: "seed-silent", What: "no answer for " + what}}}
		r.Report(now)
	}
	var got []string
	for e := range r.Events.Stream(t.Context(), events.Options{Backlog: true}) {
		got = append(got, e.Name)
	}
	if want := "[voter-missing seed-silent voter-missing seed-silent]"; fmt.Sprint(got) != want {
		t.Errorf("reported %v, want %s", got, want)
	}
}

func TestStaggeredFirstStartIsNoWarning(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	r := Reporter{Log: slog.New(slog.NewTextHandler(&log, nil)), Events: events.NewLog()}
	now := Status{Phase: Waiting, Problems: []problem.Problem{{Code: "voters-missing"}, {Code: "seed-silent"}, {Code: "seed-other-secret"}}}
	for _, step := range []struct {
		at       time.Duration
		warnings int
	}{{0, 1}, {bootstrapGrace - time.Second, 1}, {bootstrapGrace, 3}, {time.Hour, 3}} {
		r.reportNew(Facts{Now: time.Unix(0, 0).Add(step.at), Driver: &bootstrap.DriverStatus{}}, now)
		if got := strings.Count(log.String(), "level=WARN"); got != step.warnings {
			t.Fatalf("%d warnings after %v, want %d:\n%s", got, step.at, step.warnings, &log)
		}
	}
}
