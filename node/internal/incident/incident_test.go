package incident

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/events"
)

var zero = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// journals reads lines of the form "MACHINE SECOND WHAT". WHAT is +CODE with the machines that it names, -CODE,
// started, stopped, failed, or crashed with the last second alive.
func journals(text string) (all [][]events.Event) {
	at := func(word string) time.Time {
		n, _ := strconv.ParseInt(word, 10, 32)
		return zero.Add(time.Duration(n) * time.Second)
	}
	for line := range strings.SplitSeq(text, ";") {
		w := strings.Fields(line)
		if len(w) < 3 {
			continue
		}
		e := events.Event{Machine: w[0], Time: at(w[1]), Type: w[2]}
		switch {
		case w[2][0] == '+':
			e.Type = "problem"
			e.Name = w[2][1:]
			e.About = w[3:]
			e.Text = strings.Join(w[2:], " ")
		case w[2][0] == '-':
			e.Type, e.Name = "problem_solved", w[2][1:]
		case w[2] == "stopped":
			e.Text = events.Stopped
		case w[2] == "failed":
			e.Type, e.Text = "stopped", "the node could not start"
		case w[2] == "crashed":
			e.Text = "killed; it still ran at " + at(w[len(w)-1]).Format(time.RFC3339)
		}
		i := slices.IndexFunc(all, func(j []events.Event) bool { return j[0].Machine == e.Machine })
		if i < 0 {
			i, all = len(all), append(all, nil)
		}
		all[i] = append(all[i], e)
	}
	return all
}

func formatIncidents(found []Incident) string {
	var lines []string
	for _, in := range found {
		line := fmt.Sprint(in.Machine, " ", in.Start.Sub(zero).Seconds())
		if in.Unseen {
			line += "?"
		}
		line += "-"
		if !in.End.IsZero() {
			line += fmt.Sprint(in.End.Sub(zero).Seconds())
		}
		for _, c := range in.Causes {
			line += " " + c.Code
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "; ")
}

var scenarios = map[string][2]string{
	"a cable": {`a 12 +voter-missing b; a 71 -voter-missing; c 12 +voter-missing b; c 71 -voter-missing;
		b 2 +no-quorum; b 4 +no-quorum a c; b 9 +seed-silent a c; b 70 -seed-silent; b 71 +voter-missing c; b 71 -no-quorum; b 72 -voter-missing`,
		"b 2-72 no-quorum no-quorum seed-silent voter-missing voter-missing"},
	"a closed port": {
		`a 20 +gossip-dead b; a 90 -gossip-dead; c 21 +gossip-dead b; c 90 -gossip-dead; b 20 +gossip-dead a; b 22 +gossip-dead a c; b 91 -gossip-dead`,
		"b 20-91 gossip-dead gossip-dead gossip-dead",
	},
	"a firewall in one direction": {
		`a 10 +voter-missing b; a 90 -voter-missing; c 10 +voter-missing b; c 90 -voter-missing; b 20 +gossip-udp a c; b 95 -gossip-udp`,
		"b 10-95 voter-missing gossip-udp",
	},
	"damage that heals at a start": {`a 10 stopped; a 20 started; a 21 +healing; a 22 -healing`, "a 10-22 healing stopped"},
	"a crash that others see":      {`a 110 +voter-missing b; a 202 -voter-missing; b 200 crashed 5; b 200 started`, "b 110-202 crashed voter-missing"},
	"a crash that nobody sees":     {`a 200 crashed 5; a 201 started`, "a 5?-201 crashed"},
	"a dead machine":               {`a 10 +voter-missing b; c 11 +voter-missing b`, "b 10- voter-missing"},
	"one after the other": {`a 10 +voter-missing b; a 50 -voter-missing; a 65 +voter-missing c; a 200 -voter-missing;
		b 49 crashed 0; b 49 started; b 65 +voter-missing c; b 200 -voter-missing; c 10 +voter-missing b; c 50 -voter-missing`,
		"b 10-50 crashed voter-missing; c 65-200 voter-missing"},
	"two of five": {
		`a 10 +voter-missing d; a 100 +voter-missing d e; a 200 +voter-missing e; a 300 -voter-missing`,
		"d 10-200 voter-missing voter-missing; e 100-300 voter-missing voter-missing",
	},
	"the voter of a pair": {`a 99 crashed 0; a 100 started; b 3 +no-quorum a; b 102 -no-quorum`, "a 3-102 crashed no-quorum"},
	"an idle machine crashes later": {`a 999 crashed 0; a 999 started; b 100 +no-quorum a; b 200 -no-quorum`,
		"a 0?-999 crashed; b 100-200 no-quorum"},
	"writes wait for it": {
		`a 99 crashed 0; a 100 started; b 2 +member-slow; b 2 +overloaded; b 5 +no-quorum a; b 102 -no-quorum; b 102 -overloaded; b 102 -member-slow`,
		"a 5-102 crashed member-slow overloaded no-quorum",
	},
	"an election":            {`b 2 +no-quorum; b 4 -no-quorum; b 10 +voter-missing a; b 99 -voter-missing`, "a 10-99 voter-missing no-quorum"},
	"a slow disk meanwhile":  {`b 2 +member-slow; b 90 -member-slow; b 10 +voter-missing a; b 99 -voter-missing`, "b 2-90 member-slow; a 10-99 voter-missing"},
	"the witness stops next": {`a 10 +learner-missing b; a 37 -learner-missing; a 38 stopped; a 99 started`, "b 10-37 learner-missing; a 38-99 stopped"},
	"the witness came back before": {`a 9 crashed 0; a 9 started; b 3 +no-quorum a; b 11 -no-quorum; a 22 +learner-missing b; a 40 -learner-missing`,
		"a 3-11 crashed no-quorum; b 22-40 learner-missing"},
	"a restart":       {`a 10 stopped; a 15 started`, ""},
	"a long stop":     {`a 10 stopped; a 100 started`, "a 10-100 stopped"},
	"it cannot start": {`a 10 stopped; a 12 failed; a 14 failed`, "a 10- stopped stopped"},
	"a full disk": {
		`a 10 +space-low; a 50 +member-dead; a 50 failed; a 50 stopped; a 52 started; a 53 +space-low; a 90 -space-low`,
		"a 10-90 space-low member-dead stopped",
	},
	"twice": {`a 10 +space-low; a 20 -space-low; a 30 +space-low; a 40 -space-low; a 100 +space-low`, "a 10-40 space-low; a 100- space-low"},
	"one that stands": {
		`a 0 +voters-even; a 100 +space-low; a 120 -space-low; a 500 stopped; a 502 started; a 507 +voters-even`,
		"a 0- voters-even; a 100-120 space-low",
	},
	"a clock set back": {`a 100 +space-low; a 5 -space-low`, "a 100-100 space-low"},
}

func TestFind(t *testing.T) {
	for name, scenario := range scenarios {
		if got := formatIncidents(Find(journals(scenario[0]))); got != scenario[1] {
			t.Errorf("%s:\n got %s\nwant %s", name, got, scenario[1])
		}
	}
}

// The first text of a problem is a guess. The line of an incident must have what the node knew later.
func TestMainCause(t *testing.T) {
	found := Find(journals(`b 2 +no-quorum firewall; b 4 +no-quorum cable; b 69 +no-quorum election; ` +
		`b 70 -no-quorum; a 0 +voter-missing b; a 99 -voter-missing`))
	if len(found) != 1 || found[0].Causes[0].Text != "+no-quorum cable" || len(found[0].Causes) != 4 {
		t.Errorf("%+v", found)
	}
}

func TestFingerprint(t *testing.T) {
	for _, tt := range []struct {
		a, b string
		same bool
	}{
		{"20 MiB free for 1m5.5s", "7 MiB free for 2h0m0s", true},
		{"read 10.0.0.1:40112", "read 10.0.0.1:51000", true},
		{"no answer from 10.0.0.1", "no answer from 10.0.0.2", false},
		{"box1 (a), box2: b", "box2 (a), box1: b", true},
		{"box1 is silent", "box2 is silent", false},
	} {
		if (Fingerprint(tt.a) == Fingerprint(tt.b)) != tt.same {
			t.Errorf("%q and %q", Fingerprint(tt.a), Fingerprint(tt.b))
		}
	}
	if Mentions("box10, a-box1", "box1") || !Mentions("box10, box1 (x)", "box1") || Mentions("a", "") {
		t.Error("Mentions does not match whole words")
	}
}

// The journals in a report are untrusted input.
func FuzzFind(f *testing.F) {
	for _, scenario := range scenarios {
		f.Add(scenario[0])
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, in := range Find(journals(text)) {
			if len(in.Causes) == 0 || len(in.Causes) > maxCauses || (!in.End.IsZero() && in.End.Before(in.Start)) {
				t.Errorf("%+v", in)
			}
		}
	})
}

// The incident lasts until the last of a program's own problems is resolved.
func TestProgramProblemsEndSeparately(t *testing.T) {
	event := func(second time.Duration, kind, text string) events.Event {
		return events.Event{Machine: "a", Time: zero.Add(second * time.Second), Type: kind, Name: "program-problem", Text: text}
	}
	found := Find([][]events.Event{{
		event(0, "problem", `a program reports its problem "licence": it has expired`),
		event(10, "problem", `a program reports its problem "firewall": it is "stale"`),
		event(20, "problem_solved", `resolved: a program reports its problem "firewall"`),
		event(500, "problem_solved", `resolved: a program reports its problem "licence"`),
	}})
	if got := formatIncidents(found); got != "a 0-500 program-problem program-problem" {
		t.Errorf("got %s", got)
	}
}
