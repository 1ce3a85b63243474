package page

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// A button calls one of the node's routes; see buttons.js.
type button struct {
	Text          string
	Method, Route string
	Question      string // is asked first, unless it is empty
	Done          string // is shown after success
	Undone        string // replaces Done if the same button is back afterwards
	Force         string // the command that overrides a refusal, if there is one

	subcommand string // of peer queue, with the same effect
}

// isRoutable reports whether a button can put the name into a path. A browser or the router would resolve the others.
func isRoutable(name string) bool { return name != "." && name != ".." && name != "/" }

// buttonsFor returns what an operator can do with a job. The routes name it by its ref, since an ID may recur.
func (q jobsQuery) buttonsFor(j recipes.JobInfo) []button {
	route := "v1/queues/" + q.EscapedQueue() + "/items/" + url.PathEscape(j.Ref)
	name := truncate(cmp.Or(j.ID, j.Ref))
	switch j.State {
	case recipes.JobDead:
		question := "Drop the dead letter " + name + " permanently? All jobs that depend on it are removed too."
		return []button{
			{Text: "Requeue", Method: http.MethodPost, Route: route + "/requeue", Done: "Requeued.", Undone: "It was requeued, and has failed again.",
				subcommand: "dead requeue"},
			{Text: "Drop", Method: http.MethodDelete, Route: route + "?dead=true", Question: question, Done: "Dropped.", subcommand: "dead drop"},
		}
	case recipes.JobReady, recipes.JobDelayed, recipes.JobBlocked, recipes.JobRunning:
		question := "Cancel the job " + name + "? All jobs that depend on it are cancelled too."
		return []button{{Text: "Cancel", Method: http.MethodPost, Route: route + "/cancel", Question: question, Done: "Cancelled.", subcommand: "cancel"}}
	}
	return nil
}

// commandsFor returns the commands that do the same as the job's buttons. program stands for peer.
func (q jobsQuery) commandsFor(j recipes.JobInfo, program string) (lines []Line) {
	for _, b := range q.buttonsFor(j) {
		command := fmt.Sprintf("%s queue %s %s %s", cmp.Or(program, "peer"), b.subcommand, problem.QuoteArg(q.Queue), problem.ShellQuote(j.Ref))
		lines = append(lines, Line{Text: command, Command: true})
	}
	return lines
}
