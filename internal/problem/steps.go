package problem

import "strings"

// A Step is one clause of advice, in a form that a program can execute. Semicolons separate the steps, and the first
// that applies and changes something is the fix. A step is for the machine that shows the problem, unless it says "on
// NAME".
type Step struct {
	Text     string   // the whole clause
	Commands []string // in it, as they are to be typed
}

// Steps splits what Do says into its steps.
func Steps(do string) []Step {
	steps := []Step{{}}
	for _, p := range Pieces(do) {
		last := &steps[len(steps)-1]
		if p.Command {
			last.Text += p.Text
			last.Commands = append(last.Commands, p.Text)
			continue
		}
		clauses := strings.Split(p.Text, "; ")
		last.Text += clauses[0]
		for _, text := range clauses[1:] {
			steps = append(steps, Step{Text: text})
		}
	}
	return steps
}
