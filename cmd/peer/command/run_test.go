package command_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/testenv"
)

func TestMain(m *testing.M) {
	cli.OsExiter = func(code int) { panic("the library exits the process") }
	testenv.Main(testenv.Parallel{M: m})
}

// acme is a product with commands of its own beside ours.
func acme(own ...*cli.Command) (app *cli.App, out, errs *bytes.Buffer) {
	out, errs = &bytes.Buffer{}, &bytes.Buffer{}
	app = &cli.App{
		Name: "acme", Writer: out, ErrWriter: errs, Reader: strings.NewReader(""),
		Commands: append(own, &cli.Command{Name: "cluster", Subcommands: command.Commands()}),
	}
	return app, out, errs
}

func TestExitCodes(t *testing.T) {
	fails := func(err error) *cli.Command {
		return &cli.Command{Name: "own", Action: func(*cli.Context) error { return err }}
	}
	for _, tt := range []struct {
		name string
		own  *cli.Command
		args string
		code int
		err  string
	}{
		{"all is well", fails(nil), "own", 0, ""},
		{"the product's error", fails(errors.New("no luck")), "own", 1, "acme: no luck\n"},
		{"the product's code", fails(cli.Exit("no luck", 9)), "own", 9, "acme: no luck\n"},
		{"two lines", fails(errors.New("no luck\ntoday")), "own", 1, "acme: no luck\nacme: today\n"},
		{"ours", fails(nil), "cluster secret new", 0, ""},
		{"usage", fails(nil), "cluster secret old", 2,
			"acme: unknown command \"old\"\nacme: usage: acme cluster secret COMMAND\nacme: help: acme cluster secret -h\n"},
		{"ended by the host", fails(context.Canceled), "own", 130, "acme: context canceled\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			app, _, errs := acme(tt.own)
			if code := command.Run(t.Context(), app, append([]string{"acme"}, strings.Fields(tt.args)...)); code != tt.code {
				t.Errorf("code is %d, want %d", code, tt.code)
			}
			if errs.String() != tt.err {
				t.Errorf("stderr is %q, want %q", errs, tt.err)
			}
			if app.ExitErrHandler != nil {
				t.Error("the app has been changed")
			}
		})
	}
}

// The library alone would lose flags and names, so ours refuse to be run by it.
func TestLibraryAlone(t *testing.T) {
	app, out, _ := acme()
	app.ExitErrHandler = func(*cli.Context, error) {}
	err := app.Run([]string{"acme", "cluster", "secret", "new"})
	if err == nil || !strings.Contains(err.Error(), "command.Run") || out.Len() != 0 {
		t.Errorf("got %v and %q, want a refusal that names command.Run", err, out)
	}
}

// The help of mounted commands does not mention peer.
func TestMountedHelp(t *testing.T) {
	app, out, _ := acme()
	var walk func(path []string, commands []*cli.Command)
	walk = func(path []string, commands []*cli.Command) {
		for _, c := range commands {
			here := append(append([]string{}, path...), c.Name)
			out.Reset()
			if code := command.Run(t.Context(), app, append(here, "--help")); code != 0 {
				t.Errorf("%s: code %d", here, code)
			}
			if !strings.HasPrefix(out.String(), strings.Join(here, " ")+" - ") {
				t.Errorf("%s: its help is %q", here, out)
			}
			if strings.Contains(strings.ReplaceAll(out.String(), "/run/peer/peer.sock", ""), "peer") {
				t.Errorf("%s speaks of peer: %s", here, out)
			}
			walk(here, c.Subcommands)
		}
	}
	walk([]string{"acme", "cluster"}, command.Commands())
}

// A product may run our commands concurrently, also from its own callbacks. The library shares some flags and a command
// between all apps of a process; the race detector catches concurrent writes to them.
func TestRunsAtOnce(t *testing.T) {
	inside := func(c *cli.Context) error {
		app, _, errs := acme()
		if code := command.Run(c.Context, app, []string{"acme", "cluster", "version"}); code != 0 {
			t.Errorf("inside a function of the product: code %d, %s", code, errs)
		}
		return nil
	}
	serving, stop := make(chan struct{}), make(chan struct{})
	serve := func() *cli.Command {
		return &cli.Command{Name: "serve", Before: inside, After: inside, Action: func(*cli.Context) error {
			close(serving)
			<-stop
			return nil
		}}
	}
	var server, others sync.WaitGroup
	server.Go(func() {
		app, _, _ := acme(serve())
		app.Before, app.After = inside, inside
		if code := command.Run(t.Context(), app, []string{"acme", "serve"}); code != 0 {
			t.Errorf("serve: code %d", code)
		}
	})
	<-serving
	for range 8 {
		for _, tt := range []struct {
			args, out string
			code      int
		}{
			{"cluster secret new", "", 0},
			{"cluster completion bash", "_acme_complete", 0},
			{"cluster lock --help", "acme cluster lock", 0},
			{"cluster secret --old", "", 2},
			{"own", "own", 0},
			{"own --help", "acme own", 0},
			{"help own", "acme own", 0},
			{"help cluster", "acme cluster", 0},
			{"--version", "1.2.3", 0},
			{"", "cluster", 0},
		} {
			others.Go(func() {
				app, out, errs := acme(&cli.Command{Name: "own", Action: func(c *cli.Context) error {
					_, err := io.WriteString(c.App.Writer, "own")
					return err
				}})
				app.Version = "1.2.3"
				for range 2 {
					if code := command.Run(t.Context(), app, append([]string{"acme"}, strings.Fields(tt.args)...)); code != tt.code ||
						!strings.Contains(out.String(), tt.out) {
						t.Errorf("%q: code %d, %s%s", tt.args, code, out, errs)
					}
				}
			})
		}
	}
	others.Wait()
	close(stop)
	server.Wait()
}

// The first signal stops a command gracefully. A later one exits immediately.
func TestSignals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck, release := make(chan error, 1), make(chan struct{})
		app, _, _ := acme(&cli.Command{Name: "own", Action: func(c *cli.Context) error {
			<-c.Context.Done()
			stuck <- context.Cause(c.Context)
			<-release
			return nil
		}})
		signals := make(chan os.Signal)
		code := make(chan int)
		go func() {
			code <- command.Run(command.WithSignals(t.Context(), signals), app, []string{"acme", "own"})
		}()
		signals <- os.Interrupt
		if cause := <-stuck; cause == nil || !strings.Contains(cause.Error(), "interrupt") {
			t.Errorf("the cause is %v", cause)
		}
		time.Sleep(time.Second)
		signals <- syscall.SIGTERM
		if got := <-code; got != 143 {
			t.Errorf("code is %d, want 143", got)
		}
		close(release)
	})
}

// A closing terminal sends two signals at once, as does timeout(1). The command must still stop gracefully.
func TestSignalsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		graceful := false
		app, _, _ := acme(&cli.Command{Name: "own", Action: func(c *cli.Context) error {
			<-c.Context.Done()
			time.Sleep(2 * time.Second)
			graceful = true
			return nil
		}})
		signals := make(chan os.Signal, 3)
		for range 3 {
			signals <- syscall.SIGHUP
		}
		if code := command.Run(command.WithSignals(t.Context(), signals), app, []string{"acme", "own"}); code != 0 || !graceful {
			t.Errorf("code is %d, stopped gracefully: %v", code, graceful)
		}
	})
}

// A product's command keeps its own error when a signal interrupts it.
func TestProductErrorIsPreserved(t *testing.T) {
	app, _, errs := acme(&cli.Command{Name: "own", Action: func(c *cli.Context) error {
		<-c.Context.Done()
		return io.ErrUnexpectedEOF
	}})
	signals := make(chan os.Signal, 1)
	signals <- os.Interrupt
	if code := command.Run(command.WithSignals(t.Context(), signals), app, []string{"acme", "own"}); code != 1 {
		t.Errorf("code is %d, stderr %q", code, errs)
	}
}

func TestFullDisk(t *testing.T) {
	app, _, errs := acme()
	app.Writer = fullDisk{}
	if code := command.Run(t.Context(), app, []string{"acme", "cluster", "version"}); code != 1 {
		t.Errorf("code is %d", code)
	}
	if want := "acme: print: no space left on device\n"; errs.String() != want {
		t.Errorf("stderr is %q, want %q", errs, want)
	}
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }
