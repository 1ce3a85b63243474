package incident

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

// never is the end of what has not ended.
var never = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// A period is a time in which one machine had one problem, or did not run.
type period struct {
	by, on   string // the machine whose journal has it, and the machine that it is about
	code     string // empty if the machine did not run
	from, to time.Time
	named    []string // the other machines in its texts
	causes   []cause

	alive   time.Time // if it did not run: when it last surely did. A crash is noticed only at the next start.
	orderly bool      // it did not run since somebody had stopped it
	vague   bool      // its only cause does not name the machine that it is about
}

// A cause records how long it was the latest explanation of its period.
type cause struct {
	Cause
	stood time.Duration
}

func (s *period) tell(c Cause) {
	s.settle(c.Time)
	s.causes = append(s.causes, cause{Cause: c})
}

func (s *period) settle(at time.Time) {
	if last := len(s.causes) - 1; last >= 0 {
		s.causes[last].stood = at.Sub(s.causes[last].Time)
	}
}

func (s *period) end(at time.Time) {
	if s.to = at; at.Before(s.from) { // the clock was set back
		s.to = s.from
	}
}

// A reader turns the journal of one machine into periods.
type reader struct {
	machine string
	all     []*period
	open    map[string][]*period // by code
	down    *period              // nil while the node runs
}

func periodsOf(journal []events.Event, most int) []*period {
	r := reader{open: map[string][]*period{}}
	first := len(journal)
	for ; first > 0 && most > 0; first-- {
		e := journal[first-1]
		if r.machine == "" {
			r.machine = e.Machine
		}
		if e.Type == "problem" || e.Type == "stopped" || e.Type == "crashed" {
			most -= max(1, len(e.About))
		}
	}
	for _, e := range journal[first:] {
		switch e.Type {
		case "problem":
			r.problem(e)
		case "problem_solved":
			for _, s := range r.open[e.Name] {
				s.end(e.Time)
			}
			delete(r.open, e.Name)
		case "stopped", "crashed":
			r.ended(e)
		case "started":
			r.started(e.Time)
		}
	}
	for _, s := range r.all {
		s.settle(s.to)
	}
	return r.all
}

func (r *reader) begin(on, code string, at time.Time) *period {
	s := &period{by: r.machine, on: on, code: code, from: at, to: never}
	r.all = append(r.all, s)
	return s
}

// problem keeps one period open for each machine that the problem is about now.
func (r *reader) problem(e events.Event) {
	c := Cause{Time: e.Time, Code: e.Name, Text: e.Text, SeenBy: r.machine}
	if p := e.Problem; p != nil { // without the advice
		c.Text = strings.TrimSuffix(p.What+": "+p.Why, ": ")
	}
	machines := []string{r.machine}
	if problem.Is(e.Name, problem.OfOthers) && len(e.About) > 0 {
		machines = e.About
	}
	open := slices.DeleteFunc(r.open[e.Name], func(s *period) bool {
		if !slices.Contains(machines, s.on) {
			s.end(e.Time)
		}
		return s.to != never
	})
	for _, on := range machines {
		at := slices.IndexFunc(open, func(s *period) bool { return s.on == on })
		if at < 0 {
			at, open = len(open), append(open, r.begin(on, e.Name, e.Time))
		}
		s, fits := open[at], on == r.machine || Names(c.Text, on) // several problems may have one code
		if fits && s.vague {
			s.causes = nil
		}
		if fits || s.causes == nil {
			s.tell(c)
			s.vague = !fits
		}
		for _, name := range e.About {
			if len(s.named) < events.AboutMost && !slices.Contains(s.named, name) {
				s.named = append(s.named, name)
			}
		}
	}
	r.open[e.Name] = open
}

func (r *reader) ended(e events.Event) {
	c, failed := Cause{Time: e.Time, Code: e.Type, Text: e.Text, SeenBy: r.machine}, events.IsFailure(e.Type, e.Text)
	if r.down == nil {
		r.down = r.begin(r.machine, "", e.Time)
		r.down.alive, r.down.orderly = e.LastAlive(), true
		c.Time = r.down.alive
	} else if !failed {
		return // a node is also closed after it has failed
	}
	r.down.tell(c)
	r.down.orderly = r.down.orderly && !failed
}

// started ends all periods: the new process tells again what is still wrong.
func (r *reader) started(at time.Time) {
	for _, open := range r.open {
		for _, s := range open {
			if s.end(at); s.on != r.machine && r.down != nil { // a node that does not run sees nothing of others
				s.end(r.down.alive)
			}
		}
	}
	clear(r.open)
	if r.down != nil {
		r.down.end(at)
		r.down = nil
	}
}
