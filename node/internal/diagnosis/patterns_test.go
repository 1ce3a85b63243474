package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

func TestCrashLoop(t *testing.T) {
	closed := events.Event{Type: "stopped", Text: events.Stopped}
	ends := map[rune][]events.Event{
		'k': {{Type: "crashed", Text: "its process was killed, or has crashed"}},
		'p': {{Type: "crashed", Text: "its machine lost power, or was reset"}},
		'd': {{Type: "stopped", Text: "the member ended: no such device"}, closed},
		'x': {{Type: "stopped", Text: "the member ended: no such device"}, {Type: "crashed", Text: "its process was killed"}},
		's': {closed},
	}
	for _, tt := range []struct {
		exits       string // how each has ended
		each, shown time.Duration
	}{
		{"kkkk", 8 * time.Second, 30 * time.Second},
		{"skdkd", 5 * time.Minute, 10 * time.Minute},
		{"xxdk", time.Second, 30 * time.Second},
		{"xxx", time.Second, 0},
		{"kkk", time.Second, 0},
		{"kkkk", time.Hour, 0},
		{"kkkk", -time.Second, 0},
		{"kkkks", time.Second, 0},
		{"kkskk", time.Second, 0},
		{"ppppp", time.Second, 0},
	} {
		now := time.Now()
		var journal []events.Event
		for _, end := range tt.exits {
			journal = append(journal, events.Event{Type: "started", Time: now})
			now = now.Add(tt.each)
			for _, e := range ends[end] {
				e.Time = now
				journal = append(journal, e)
			}
		}
		f := Facts{Now: now, CrashLoop: DetectCrashLoop(journal, now)}
		for f.crashLoopProblems() != nil && f.Now.Sub(now) < time.Hour {
			f.Now = f.Now.Add(time.Second)
		}
		if shown := f.Now.Sub(now); shown != tt.shown {
			t.Errorf("%s, each %v: it is shown for %v, want %v", tt.exits, tt.each, shown, tt.shown)
		}
	}
}

func TestCrashLoopNamesExitWithoutClose(t *testing.T) {
	now := time.Now()
	journal := slices.Repeat([]events.Event{{Type: "started", Time: now}, {Type: "crashed", Text: "its process was killed", Time: now}}, 4)
	got := Facts{Now: now, CrashLoop: DetectCrashLoop(journal, now)}.crashLoopProblems()
	if len(got) != 1 || !strings.Contains(got[0].Why, "without calling Close") {
		t.Errorf("the problems are %v", got)
	}
}

func TestClockSkew(t *testing.T) {
	const h, s = time.Hour, time.Second
	odd := map[string]Report{"n0": {Own: Summary{Problems: []problem.Problem{{Code: "clock-apart"}}}}}
	for name, tt := range map[string]struct {
		facts Facts
		ahead []time.Duration
		want  string
	}{
		"the odd one":             {Facts{Running: true}, []time.Duration{-3 * h, -3 * h}, "it is 3h0m ahead of n0, 3h0m ahead of n1"},
		"beside the odd one":      {Facts{Running: true}, []time.Duration{3 * h, 0}, ""},
		"a pair":                  {Facts{Running: true, PeerReports: odd}, []time.Duration{61 * s}, "it is 1m behind n0"},
		"a minute":                {Facts{Running: true}, []time.Duration{60 * s}, ""},
		"a minute, after more":    {Facts{Running: true, HadClockSkew: true}, []time.Duration{60 * s}, "it is 1m behind n0"},
		"served":                  {Facts{}, []time.Duration{h}, "it is 1h0m behind n0"},
		"served by an odd leader": {Facts{PeerReports: odd}, []time.Duration{h}, ""},
	} {
		f := tt.facts
		f.Driver = &bootstrap.DriverStatus{}
		for i, ahead := range tt.ahead {
			id := fmt.Sprint("n", i)
			digest := newSummary(id, f.PeerReports[id].Own.Problems, nil, f.Now).Digest
			f.Driver.Nodes = append(f.Driver.Nodes, bootstrap.NodeStatus{ID: id, Status: &rules.PeerStatus{ClockAhead: ahead, Problems: digest}})
		}
		got := ""
		for _, p := range f.clockSkewProblems() {
			got, _, _ = strings.Cut(p.Why, ";")
		}
		if got != tt.want {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
}
