package diagnosis

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

// reportRounds reports each status, and returns the events of problems, with | between the rounds. A status is a list
// of "CODE: WHAT", and of the words alone, stopped and silent. The last is about box2.
func reportRounds(t *testing.T, all ...string) string {
	r := &Reporter{Events: events.NewLog(), Log: slog.New(slog.DiscardHandler)}
	r.Reset()
	var reported []string
	var last string
	for _, round := range all {
		f, now := Facts{Running: true}, Status{
			Phase:   Running,
			Quorum:  true,
			Members: []Member{{Name: "box1", Self: true}, {Name: "box2", Role: "voter"}, {Name: "1", Address: "10.0.0.3:4780"}},
		}
		for item := range strings.SplitSeq(round, "; ") {
			switch code, what, _ := strings.Cut(item, ": "); code {
			case "":
			case "alone":
				now.Quorum, f.Leaderless = false, time.Minute
			case "stopped":
				now.Phase = Stopped
			case "silent":
				now.Members[1].Silent = true
			default:
				now.Problems = append(now.Problems, problem.Problem{Code: code, What: what, Subject: what})
				if strings.HasPrefix(code, "app-") {
					f.Urgent = append(f.Urgent, now.Problems[len(now.Problems)-1])
				}
			}
		}
		r.Observe(f, now)
		text := ""
		for e := range r.Events.Stream(t.Context(), events.Options{After: last, Backlog: true}) {
			switch last = e.ID; e.Type {
			case "problem":
				text += "+" + e.Name + strings.Join(append([]string{""}, e.About...), "@")
			case "problem_solved":
				text += "-" + e.Name
			}
		}
		reported = append(reported, text)
	}
	return strings.Join(reported, "|")
}

func TestNewCausesAreReported(t *testing.T) {
	for want, all := range map[string][]string{
		"+no-quorum|+no-quorum@box2||-no-quorum": {"alone; no-quorum: a firewall",
			"alone; no-quorum: box2 is silent", "alone; no-quorum: a firewall", ""},
		"+space-low||":         {"space-low: 20 MiB", "space-low: 19 MiB", "space-low: 19 MiB"},
		"+voter-missing@box2":  {"voter-missing: 1 of 3 voters: box2"},
		"+served-missing@cam7": {"served-missing: gone: cam7 (10.0.0.9:4780)"},
		"+app-port+app-port|":  {"app-port: of shop; app-port: of mail", "app-port: of mail"},
		"+seed-silent@1@box2+seed-silent@1@box2|+seed-silent@1": {"seed-silent: box2; seed-silent: 10.0.0.3:4780", "seed-silent: 10.0.0.3:4780"},
	} {
		if got := reportRounds(t, all...); got != want {
			t.Errorf("%q:\n got %s\nwant %s", all, got, want)
		}
	}
}

func TestSolvedOnlyWhenGone(t *testing.T) {
	for want, all := range map[string][]string{
		"+member-slow|+no-quorum|-member-slow-no-quorum":                        {"member-slow", "alone; no-quorum", ""},
		"+space-low|+member-dead":                                               {"space-low", "stopped; member-dead"},
		"+no-quorum+space-low+app-port|-space-low-app-port":                     {"alone; no-quorum; space-low; app-port", "alone; no-quorum"},
		"+voter-cut-off@box2||+voter-missing@box2|-voter-cut-off-voter-missing": {"voter-cut-off: box2", "silent", "voter-missing: box2", ""},
		"+cert-expires-soon|+cert-expired|-cert-expires-soon-cert-expired":      {"cert-expires-soon", "cert-expired", ""},
		"+no-quorum|+voter-missing@box2-no-quorum":                              {"alone; no-quorum", "silent; voter-missing: box2"},
	} {
		if got := reportRounds(t, all...); got != want {
			t.Errorf("%q:\n got %s\nwant %s", all, got, want)
		}
	}
}

// A command that fails with a different message each time does not flood the log.
func TestCausesAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, reported := openProblem{}, 0
		for i := range 100 {
			time.Sleep(causeInterval / 50)
			if o.admitCause(problem.Problem{Why: fmt.Sprint("request r", i)}) {
				reported++
			}
		}
		if reported != causeBurst+1 {
			t.Errorf("%d were reported", reported)
		}
	})
}

// A learner still regards a hung leader as its leader. The quorum loss must reach the journal anyway.
func TestLearnerReportsNoQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Reporter
		for _, want := range []int{0, 1} {
			if got := r.debounceQuorumLoss(Status{Problems: []problem.Problem{{Code: "no-quorum"}}}, 0); len(got) != want {
				t.Errorf("it reports %v, want %d", got, want)
			}
			time.Sleep(suspectQuorumGrace)
		}
	})
}

func TestProgramProblemsAreTrackedByName(t *testing.T) {
	both, one := "program-problem: licence; program-problem: firewall", "program-problem: licence"
	const want = "+program-problem+program-problem|-program-problem|+program-problem|-program-problem-program-problem"
	if got := reportRounds(t, both, one, both, ""); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
