// Package plan defines the fault plan of a simulation, and its result. A plan has a text form, so it can be saved,
// edited and played again.
package plan

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// A Plan decides a run: the same plan and the same source give the same history.
type Plan struct {
	Seed    uint64
	Shape   string
	Date    time.Time // at which the run begins; if zero, the first day of 2027
	Zone    string    // of all machines; if empty, UTC
	With    []string  // options of the site
	Recipes []string  // that are at work; none = all
	Focus   []string  // those of them that are busy
	Steps   []Step

	// Draw asks for a random plan from Seed. Shape and Recipes stay if they are set, and the steps are of
	// these Kinds, if there are any.
	Draw  bool
	Kinds []string
}

// A Step is a fault, or an action of a person.
type Step struct {
	At, For time.Duration
	Kind    string
	On      string // a machine's name, or its role at that time: leader, follower, copy, served, any
	N       int    // decides all else
}

func (s Step) String() string {
	return fmt.Sprintf("at %v for %v %s on %s #%d", s.At, s.For, s.Kind, s.On, s.N)
}

func (p Plan) String() string {
	text := fmt.Sprintf("seed %d\nshape %s\n", p.Seed, p.Shape)
	if !p.Date.IsZero() {
		text += "date " + p.Date.Format(time.RFC3339) + "\n"
	}
	if p.Zone != "" {
		text += "zone " + p.Zone + "\n"
	}
	for i, list := range [][]string{p.With, p.Recipes, p.Focus} {
		if len(list) > 0 {
			text += []string{"with ", "recipes ", "focus "}[i] + strings.Join(list, " ") + "\n"
		}
	}
	for _, s := range p.Steps {
		text += s.String() + "\n"
	}
	return text
}

var stepForm = regexp.MustCompile(`^at (\S+) for (\S+) (.+) on (\S+) #(\d+)$`)

// Parse reads the text of a plan. Lines that begin with # are comments.
func Parse(text string) (p Plan, err error) {
	for i, line := range strings.Split(strings.TrimPrefix(text, "\ufeff"), "\n") {
		words := strings.Fields(line)
		switch step := stepForm.FindStringSubmatch(strings.Join(words, " ")); {
		case len(words) == 0 || words[0][0] == '#':
		case words[0] == "seed" && len(words) == 2:
			p.Seed, err = strconv.ParseUint(words[1], 10, 64)
		case words[0] == "shape" && len(words) == 2:
			p.Shape = words[1]
		case words[0] == "date" && len(words) == 2:
			p.Date, err = time.Parse(time.RFC3339, words[1])
			p.Date = p.Date.Truncate(time.Second)
		case words[0] == "zone" && len(words) == 2:
			p.Zone = words[1]
		case words[0] == "with":
			p.With = append(p.With, words[1:]...)
		case words[0] == "recipes":
			p.Recipes = append(p.Recipes, words[1:]...)
		case words[0] == "focus":
			p.Focus = append(p.Focus, words[1:]...)
		case step != nil:
			s := Step{Kind: step[3], On: step[4]}
			if s.At, err = time.ParseDuration(step[1]); err == nil {
				s.For, err = time.ParseDuration(step[2])
			}
			if err == nil {
				s.N, err = strconv.Atoi(step[5])
			}
			p.Steps = append(p.Steps, s)
		default:
			err = fmt.Errorf("%q is neither seed, shape, date, zone, with, recipes nor focus, and no step such as %q", line, Step{time.Second, 5 * time.Second, "kill", "leader", 1})
		}
		if err != nil {
			return Plan{}, fmt.Errorf("line %d: %w", i+1, err)
		}
	}
	if p.Shape == "" {
		return Plan{}, fmt.Errorf("it has no line such as %q", "shape three")
	}
	return p, nil
}

// A Result is what came of a plan.
type Result struct {
	Plan       Plan
	Violations []Violation    // the earliest first
	Faults     map[string]int // that took effect, by kind
	Counts     map[string]int // of what else happened
	Lasted     time.Duration  // in simulated time
	Recovery   time.Duration  // from the last fault or advice until all worked
	Worked     time.Duration  // the sum of the times in which each recipe was at work
	Judged     time.Duration  // the part of Worked in which no excuse applied
	Hash       uint64         // of the history, and of all bytes that were sent or written
	Log        string         // of all machines and of the plan, in one order
}

// A Violation is a broken promise.
type Violation struct {
	At                 time.Duration
	Recipe, Rule, Text string
}

func (v Violation) String() string {
	return fmt.Sprintf("%.3f s, %s: %s: %s", v.At.Seconds(), v.Recipe, v.Rule, v.Text)
}
