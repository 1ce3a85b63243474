package command_test

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/cmd/peer/command"
)

// An outcome is how a command ended.
type outcome struct {
	code      int
	out, errs string
	timeout   string // that it was given
}

// timedOut runs a command that may have to wait for the end of its --timeout, which is written as LIMIT in
// args. On a busy machine a short time may be over before the command has asked the node anything. So the
// command runs again with more time until right accepts its outcome. The last outcome is returned.
func timedOut(t *testing.T, args string, right func(outcome) bool) (o outcome, ok bool) {
	for _, limit := range []string{"500ms", "3s", "20s"} {
		app, out, errs := acme()
		code := command.Run(t.Context(), app, strings.Fields(strings.ReplaceAll(args, "LIMIT", limit)))
		o = (outcome{code, out.String(), errs.String(), limit})
		if right(o) {
			return o, true
		}
	}
	return o, false
}
