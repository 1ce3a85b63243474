package incident

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

// never is the end time of an open period.
var never = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// A period is a time in which one machine had one problem, or did not run.
type period struct {
	reporter, subject string // the machine whose journal has it, and the machine that it is about
	code              string // empty if the machine did not run
	from, to          time.Time
	mentioned         []string // the other machines in its texts
	causes            []cause

	lastAlive time.Time // for downtime; a crash is noticed only at the next start
	graceful  bool      // the downtime began with a graceful shutdown
	vague     bool      // its only cause does not name the machine that it is about
}

// A cause records how long it was the latest explanation of its period.
type cause struct {
	Cause
	duration time.Duration
}

func (p *period) addCause(c Cause) {
	p.closeLastCause(c.Time)
	p.causes = append(p.causes, cause{Cause: c})
}

func (p *period) closeLastCause(at time.Time) {
	if last := len(p.causes) - 1; last >= 0 {
		p.causes[last].duration = at.Sub(p.causes[last].Time)
	}
}

func (p *period) end(at time.Time) {
	p.to = at
	if at.Before(p.from) { // the clock was set back
		p.to = p.from
	}
}

// A reader turns the journal of one machine into periods.
type reader struct {
	machine string
	all     []*period
	open    map[string][]*period // by problemKey
	down    *period              // nil while the node runs
}

func periodsOf(journal []events.Event, limit int) []*period {
	r := reader{open: map[string][]*period{}}
	first := len(journal)
	for ; first > 0 && limit > 0; first-- {
		e := journal[first-1]
		if r.machine == "" {
			r.machine = e.Machine
		}
		if e.Type == "problem" || e.Type == "stopped" || e.Type == "crashed" {
			limit -= max(1, len(e.About))
		}
	}
	for _, e := range journal[first:] {
		switch e.Type {
		case "problem":
			r.onProblem(e)
		case "problem_solved":
			for _, p := range r.open[e.ProblemKey()] {
				p.end(e.Time)
			}
			delete(r.open, e.ProblemKey())
		case "stopped", "crashed":
			r.onStopped(e)
		case "started":
			r.onStarted(e.Time)
		}
	}
	for _, p := range r.all {
		p.closeLastCause(p.to)
	}
	return r.all
}

func (r *reader) begin(subject, code string, at time.Time) *period {
	p := &period{reporter: r.machine, subject: subject, code: code, from: at, to: never}
	r.all = append(r.all, p)
	return p
}

// onProblem keeps one period open for each machine that the problem is about now.
func (r *reader) onProblem(e events.Event) {
	c := Cause{Time: e.Time, Code: e.Name, Text: e.Text, SeenBy: r.machine}
	if prob := e.Problem; prob != nil { // without the advice
		c.Text = strings.TrimSuffix(prob.What+": "+prob.Why, ": ")
	}
	machines := []string{r.machine}
	if problem.Is(e.Name, problem.BlamesOthers) && len(e.About) > 0 {
		machines = e.About
	}
	open := slices.DeleteFunc(r.open[e.ProblemKey()], func(p *period) bool {
		if !slices.Contains(machines, p.subject) {
			p.end(e.Time)
		}
		return p.to != never
	})
	for _, subject := range machines {
		at := slices.IndexFunc(open, func(p *period) bool { return p.subject == subject })
		if at < 0 {
			at, open = len(open), append(open, r.begin(subject, e.Name, e.Time))
		}
		p, specific := open[at], subject == r.machine || Mentions(c.Text, subject) // several problems may have one code
		if specific && p.vague {
			p.causes = nil
		}
		if specific || p.causes == nil {
			p.addCause(c)
			p.vague = !specific
		}
		for _, name := range e.About {
			if len(p.mentioned) < events.MaxAbout && !slices.Contains(p.mentioned, name) {
				p.mentioned = append(p.mentioned, name)
			}
		}
	}
	r.open[e.ProblemKey()] = open
}

func (r *reader) onStopped(e events.Event) {
	c, failed := Cause{Time: e.Time, Code: e.Type, Text: e.Text, SeenBy: r.machine}, events.IsFailure(e.Type, e.Text)
	if r.down == nil {
		r.down = r.begin(r.machine, "", e.Time)
		r.down.lastAlive, r.down.graceful = e.LastAlive(), true
		c.Time = r.down.lastAlive
	} else if !failed {
		return // a node is also closed after it has failed
	}
	r.down.addCause(c)
	r.down.graceful = r.down.graceful && !failed
}

// onStarted closes all periods: the new process reports again what is still wrong.
func (r *reader) onStarted(at time.Time) {
	for _, open := range r.open {
		for _, p := range open {
			p.end(at)
			if p.subject != r.machine && r.down != nil { // a node that does not run sees nothing of others
				p.end(r.down.lastAlive)
			}
		}
	}
	clear(r.open)
	if r.down != nil {
		r.down.end(at)
		r.down = nil
	}
}
