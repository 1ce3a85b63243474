package page

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// explainHeadline makes the headline of a subpage cover its sections too, and finds the reasons for it. The problems
// themselves are on the overview.
func (v *view) explainHeadline() {
	for _, s := range v.Sections {
		if s.NeedsAttention() {
			v.Reasons = append(v.Reasons, Line{Text: s.Title + ": see what is marked below", Link: "#" + s.ID})
		}
	}
	problems := v.allProblems()
	switch {
	case len(problems) > 0:
		text := problems[0].What
		if len(problems) > 1 {
			text += "; further problems: " + strconv.Itoa(len(problems)-1)
		}
		v.Reasons = append(v.Reasons, Line{Text: "In the cluster: " + text, Link: "?#problems"})
	case !v.Well:
		v.Reasons = append(v.Reasons, Line{Text: "See the state of the members", Link: "?#members"})
	}
	if v.Well && len(v.Reasons) > 0 {
		v.Verdict, v.Well = "Needs attention", false
	}
}

// allProblems returns the problems of all machines, this node's first.
func (n Node) allProblems() []problem.Problem {
	all := slices.Clone(n.Problems)
	for _, e := range n.Elsewhere {
		all = append(all, e.Problem)
	}
	return all
}

// deadLetterProblem matches the What of a problem about dead letters.
var deadLetterProblem = regexp.MustCompile(`queue (".*") (has|keep becoming) dead letters$`)

// DeadLettersURL returns the page of the dead letters that p is about, or "".
func (view) DeadLettersURL(p problem.Problem) string {
	match := deadLetterProblem.FindStringSubmatch(p.What)
	if match == nil || !strings.Contains(p.Do, "queue dead ls") { // a condition queue has neither that command nor a page
		return ""
	}
	name, err := strconv.Unquote(match[1])
	if err != nil {
		return ""
	}
	return jobsQuery{Queue: name, State: recipes.JobDead}.URL()
}
