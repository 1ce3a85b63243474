package main

import (
	"context"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/testenv"
)

// Commands of these names, or with these words, look at their own environment, directory, input
// or children.
var (
	apart      = []string{"dev", "run", "config", "inspect", "guard", "reset", "snapshot", "completion"}
	apartWords = []string{"--generate-bash-completion", "--file", "-"}
)

// simple are programs that look at their environment at most. The scripts let touch begin
// only if something is wrong.
var simple = []string{"true", "false", "printenv", "touch", "no-such-command"}

// inProcess tells whether the test's own process can do what that command does. Most of what a
// process of peer costs is its start. So a quick run calls peer in the process of the test, as a
// product does that has mounted the commands. With all cases, each call is a process.
func inProcess(args []string) bool {
	if i := slices.Index(args, "--"); i >= 0 && !slices.Contains(simple, strings.Join(args[i+1:min(i+2, len(args))], "")) {
		return false
	}
	return args[0] == "peer" && !testenv.All() && (len(args) == 1 || !slices.Contains(apart, args[1])) &&
		!slices.ContainsFunc(args, func(a string) bool { return slices.Contains(apartWords, a) })
}

// A commandResult is the output and exit code of a command.
type commandResult struct {
	code      int
	out, errs string
	kept      bool // the script knows it
}

// call runs a command for a script.
func call(ts *testscript.TestScript, args []string) commandResult {
	if inProcess(args) {
		return runInProcess(ts.Getenv("PEER_SOCKET"), args[1:]...)
	}
	err := ts.Exec(args[0], args[1:]...)
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		ts.Fatalf("run %q: %v", args, err)
	}
	t := commandResult{out: ts.ReadFile("stdout"), errs: ts.ReadFile("stderr"), kept: true}
	if exit != nil {
		t.code = exit.ExitCode()
	}
	return t
}

// record makes it what stdout and stderr look at.
func (r commandResult) record(ts *testscript.TestScript) {
	if !r.kept {
		io.WriteString(ts.Stdout(), r.out)
		io.WriteString(ts.Stderr(), r.errs)
	}
}

// runInProcess runs a command of peer in this process, on the node with that socket.
func runInProcess(socket string, args ...string) commandResult {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	var out, errs strings.Builder
	app := command.App()
	app.Reader = strings.NewReader("")
	app.Writer = &out
	app.ErrWriter = &errs
	app.Commands = command.Commands(command.Options{Socket: socket})
	code := command.Run(ctx, app, append([]string{"peer"}, args...))
	return commandResult{code: code, out: out.String(), errs: errs.String()}
}
