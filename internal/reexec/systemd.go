//go:build unix

package reexec

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// pidVariables name the process that systemd's watchdog and sockets are for. Libraries compare them with their own pid.
var pidVariables = []string{"WATCHDOG_PID", "LISTEN_PID"}

// InheritSystemd passes this process's systemd watchdog and sockets on to a command. Its pid is not known in advance,
// so this program starts in its place, corrects the variables, and execs the command.
func InheritSystemd(path string, args, env []string) (newPath string, newArgs []string) {
	me := strconv.Itoa(os.Getpid())
	if !slices.ContainsFunc(pidVariables, func(name string) bool { return slices.Contains(env, name+"="+me) }) {
		return path, args
	}
	cmd, err := selfCommand(append([]string{ownPIDName, me, path}, args...)...)
	if err != nil {
		return path, args
	}
	return cmd.Path, cmd.Args
}

// execWithOwnPID becomes the command, or returns the exit code of one that cannot be run.
func execWithOwnPID(args []string) int {
	if len(args) < 3 {
		return 2
	}
	before := args[0]
	path := args[1]
	args = args[2:]
	env := os.Environ()
	for i, v := range env {
		if name, value, _ := strings.Cut(v, "="); value == before && slices.Contains(pidVariables, name) {
			env[i] = name + "=" + strconv.Itoa(os.Getpid())
		}
	}
	err := syscall.Exec(path, args, env)
	fmt.Fprintf(os.Stderr, "%s: %v\n", path, err)
	return 126
}
