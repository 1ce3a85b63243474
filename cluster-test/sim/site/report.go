//go:build linux && amd64

package site

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/node"
)

// report records the incidents that a vendor would read. It takes them from the journals of all machines, as a
// report does. A whole report also has profiles of the real process, which would differ from run to run.
func (s *site) report() {
	b := s.boxes()[0]
	var j node.Journal
	if !b.answers() || !b.within(time.Minute, func() { j, _ = b.node.Journal(context.Background(), node.JournalOptions{All: true}) }) || len(j.Events) == 0 || len(j.Missing) > 0 {
		s.say("no whole report: %v", j.Missing)
		return
	}
	for _, in := range j.Incidents {
		o := history.Op{Kind: judge.Incident, Name: in.Machine, Call: max(1, int64(in.Start.Sub(kernel.Epoch)))}
		if !in.End.IsZero() {
			o.Return = int64(in.End.Sub(kernel.Epoch))
		}
		for _, c := range in.Causes {
			o.Items, o.Error = append(o.Items, c.Code), o.Error+c.SeenBy+": "+c.Text+". "
		}
		s.say("INCIDENT on %s from %v to %v: %v", o.Name, time.Duration(o.Call), time.Duration(o.Return), o.Items)
		s.rec.Note(o)
	}
	s.rec.Note(history.Op{Kind: judge.JournalsRead})
}

// lastWords records all that each machine still shows to be wrong.
func (s *site) lastWords() {
	for _, b := range s.boxes() {
		o := history.Op{Kind: judge.FinalStatus, Name: b.Name}
		problems := b.status.SiteProblems()
		for _, p := range problems {
			if !judge.MayRemain(p.Problem.Code, p.Problem.What) {
				o.Items = append(o.Items, fmt.Sprint(p.Problem.Code, " ", p))
			}
		}
		if headline := b.status.Health().Text; len(problems) == 0 && headline != "in order" {
			o.Items = append(o.Items, headline)
		}
		if !b.answers() {
			o.Items = append(o.Items, "its program does not run")
		}
		s.rec.Note(o)
	}
}
