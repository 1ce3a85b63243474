package command_test

import (
	"bytes"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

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

// A callback that the library invokes during parsing may call Run too.
func TestRunDuringParsing(t *testing.T) {
	for _, tt := range []struct {
		line string
		code int
	}{{"acme own --now", 0}, {"acme own --unknown", 1}, {"acme help unknown", 0}, {"acme own --word x", 0}} {
		var app *cli.App
		calls := 0
		run := func() error {
			calls++
			for _, line := range []string{"acme cluster version", "acme prompt"} {
				if code := command.Run(t.Context(), app, strings.Fields(line)); code != 0 {
					t.Errorf("%s, and within it %s: code %d", tt.line, line, code)
				}
			}
			return nil
		}
		prompt := func(*cli.Context) error {
			command.Run(t.Context(), app, []string{"acme", "cluster", "version"})
			return nil
		}
		var errs *bytes.Buffer
		app, _, errs = acme(&cli.Command{Name: "prompt", Before: prompt, Action: prompt}, &cli.Command{
			Name: "own", Action: func(*cli.Context) error { return nil },
			OnUsageError: func(_ *cli.Context, err error, _ bool) error { return errors.Join(err, run()) },
			Flags: []cli.Flag{
				&cli.BoolFlag{Name: "now", Action: func(*cli.Context, bool) error { return run() }},
				&cli.GenericFlag{Name: "word", Value: setting(run)},
			},
		})
		app.CommandNotFound = func(*cli.Context, string) { run() }
		done := make(chan int, 1)
		go func() { done <- command.Run(t.Context(), app, strings.Fields(tt.line)) }()
		select {
		case code := <-done:
			if code != tt.code || calls != 1 {
				t.Errorf("%s: code %d after %d calls: %s", tt.line, code, calls, errs)
			}
		case <-time.After(time.Minute):
			t.Fatalf("%s hangs", tt.line)
		}
	}
}

// setting is a flag's value that calls itself when it is set.
type setting func() error

func (s setting) Set(string) error { return s() }
func (s setting) String() string   { return "" }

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
