package command_test

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/cmd/peer/command"
)

// An outcome is the result of a command.
type outcome struct {
	code      int
	out, errs string
	timeout   string // the value of --timeout
}

// runWithTimeouts runs a command that may wait out its --timeout, written as LIMIT in args. On a busy machine a short
// timeout may expire before the first request, so it retries with longer ones until accept returns true. It returns the
// last outcome.
func runWithTimeouts(t *testing.T, args string, accept func(outcome) bool) (o outcome, ok bool) {
	for _, limit := range []string{"500ms", "3s", "20s"} {
		app, out, errs := acme()
		code := command.Run(t.Context(), app, strings.Fields(strings.ReplaceAll(args, "LIMIT", limit)))
		o = outcome{code, out.String(), errs.String(), limit}
		if accept(o) {
			return o, true
		}
	}
	return o, false
}
