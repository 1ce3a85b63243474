//go:build unix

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

// These commands and arguments depend on the process's environment, directory, stdin or children.
var (
	subprocessCommands = []string{"dev", "run", "config", "inspect", "guard", "reset", "snapshot", "completion"}
	subprocessArgs     = []string{"--generate-bash-completion", "--file", "-"}
)

// simplePrograms depend on nothing but their environment. The scripts reach touch only on failure.
var simplePrograms = []string{"true", "false", "printenv", "touch", "no-such-command"}

// inProcess reports whether the command can run in the test process. Startup dominates the cost of a peer process, so a
// quick run calls the commands as a product that mounts them does. A full run starts a process for each.
func inProcess(args []string) bool {
	if i := slices.Index(args, "--"); i >= 0 && !slices.Contains(simplePrograms, strings.Join(args[i+1:min(i+2, len(args))], "")) {
		return false
	}
	return args[0] == "peer" && !testenv.All() && (len(args) == 1 || !slices.Contains(subprocessCommands, args[1])) &&
		!slices.ContainsFunc(args, func(a string) bool { return slices.Contains(subprocessArgs, a) })
}

// A commandResult is the output and exit code of a command.
type commandResult struct {
	code      int
	out, errs string
	recorded  bool // testscript has the output already
}

// call runs a command for a script.
func call(ts *testscript.TestScript, args []string) commandResult {
	if inProcess(args) {
		return runInProcess(ts.Getenv("PEER_SOCKET"), args[1:]...)
	}
	err := ts.Exec(args[0], args[1:]...)
	exit, ok := errors.AsType[*exec.ExitError](err)
	if err != nil && !ok {
		ts.Fatalf("run %q: %v", args, err)
	}
	t := commandResult{out: ts.ReadFile("stdout"), errs: ts.ReadFile("stderr"), recorded: true}
	if exit != nil {
		t.code = exit.ExitCode()
	}
	return t
}

// record passes the output to the script's stdout and stderr assertions.
func (r commandResult) record(ts *testscript.TestScript) {
	if !r.recorded {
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
