package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/observe"
)

func TestHungCallbackIsAProblem(t *testing.T) {
	s := newSite("s")
	s.nodes["b"].hung = []observe.Hang{{Kind: "queue", Name: "jobs", Owner: "b:7", Count: 2, Age: 65 * time.Second}}
	own := s.facts("b").Status().Problems
	if len(own) != 1 || own[0].Code != "callback-hung" ||
		!strings.Contains(own[0].What, `queue "jobs" hangs: it is still running 1m5s after`) || !strings.Contains(own[0].Do, "b:7") {
		t.Errorf("%+v", own)
	}
	s.advance(publishDelay + 10*time.Second)
	if b := s.facts("s").Status().Others[1]; len(b.Hung) != 1 || b.Hung[0].Name != "jobs" || b.Hung[0].Age != 75*time.Second {
		t.Errorf("a proxy node knows %+v", b)
	}
}

func TestStarved(t *testing.T) {
	const second = time.Second
	waits, disk := Sample{Ran: second / 20, Waited: 2 * second, Window: second}, Sample{Ran: second / 100, Waited: second / 10, Window: second}
	for _, tt := range []struct {
		name    string
		samples []Sample
		slow    bool
		want    string
	}{
		{"a slow disk on a busy machine", slices.Repeat([]Sample{disk}, 20), true, "member-slow"},
		{"it computes much", slices.Repeat([]Sample{{Ran: 2 * second, Waited: 2 * second, Window: second}}, 20), true, "member-slow"},
		{"its threads wait", slices.Repeat([]Sample{waits}, 3), true, "starved member-slow"},
		{"they wait, and nothing suffers", slices.Repeat([]Sample{waits}, 20), false, ""},
		{"its goroutines wait", slices.Repeat([]Sample{{WakeDelay: second / 4}, {}}, 3), true, "starved member-slow"},
		{"its timers are a second late", slices.Repeat([]Sample{{WakeDelay: second}}, 3), false, "starved"},
		{"one pause", []Sample{{WakeDelay: time.Hour}}, true, "member-slow"},
		{"it is over", append(slices.Repeat([]Sample{{WakeDelay: second}}, 20), make([]Sample, 16)...), true, "member-slow"},
	} {
		var samples Samples
		for _, s := range tt.samples {
			samples.Add(s)
		}
		f := newSite().facts("a")
		f.Slow, f.Starvation = tt.slow, samples.Starvation()
		ps := diagnose(f)
		var codes []string
		for _, p := range ps {
			codes = append(codes, p.Code)
		}
		if got := strings.Join(codes, " "); got != tt.want || strings.Contains(fmt.Sprint(ps), "disk") != (got == "member-slow") {
			t.Errorf("%s: %v", tt.name, ps)
		}
	}
}
