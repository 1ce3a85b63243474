package command_test

import (
	"strings"
	"sync"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/command"
)

// A product's interactive prompt may call Run on its own app.
func TestRunWithinTheSameApp(t *testing.T) {
	var app *cli.App
	run := func(*cli.Context) error {
		if code := command.Run(t.Context(), app, []string{"acme", "cluster", "version"}); code != 0 {
			t.Errorf("within a function of the product: code %d", code)
		}
		return nil
	}
	app, _, errs := acme(&cli.Command{Name: "prompt", Before: run, Action: run, After: run})
	if code := command.Run(t.Context(), app, []string{"acme", "prompt"}); code != 0 {
		t.Errorf("code %d: %s", code, errs)
	}
}

// Completion runs concurrently with commands. The race detector catches writes to state that all apps share.
func TestCompleteWhileOthersRun(t *testing.T) {
	var all sync.WaitGroup
	for range 8 {
		for _, line := range []string{"acme own --generate-bash-completion", "acme own"} {
			all.Go(func() {
				app, _, errs := acme(&cli.Command{Name: "own", Action: func(*cli.Context) error { return nil }})
				app.EnableBashCompletion = true
				if code := command.Run(t.Context(), app, strings.Fields(line)); code != 0 {
					t.Errorf("%s: code %d, %s", line, code, errs)
				}
			})
		}
	}
	all.Wait()
}
