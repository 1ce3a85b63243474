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

// addressed lists the variables in which systemd names the process that it means. Every library
// compares them with its own process ID.
var addressed = []string{"WATCHDOG_PID", "LISTEN_PID"}

// TakeOver passes this process's systemd watchdog and sockets on to a command. The ID of a process
// is known only when it runs. So this program is started in the command's place, corrects the
// variables, and becomes the command.
func TakeOver(path string, args, env []string) (newPath string, newArgs []string) {
	me := strconv.Itoa(os.Getpid())
	if !slices.ContainsFunc(addressed, func(name string) bool { return slices.Contains(env, name+"="+me) }) {
		return path, args
	}
	cmd, err := again(append([]string{ownPIDName, me, path}, args...)...)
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
		if name, value, _ := strings.Cut(v, "="); value == before && slices.Contains(addressed, name) {
			env[i] = name + "=" + strconv.Itoa(os.Getpid())
		}
	}
	err := syscall.Exec(path, args, env)
	fmt.Fprintf(os.Stderr, "%s: %v\n", path, err)
	return 126
}
