//go:build unix

// Package reexec starts this program a second time, for small jobs that need a process of their own.
// Its init function takes such a process over before main runs. So it works in every program that
// links this package, whatever its main does, and also in a test.
package reexec

import (
	"os"
	"os/exec"
	"runtime"
)

// The values of argv[0] that select a helper process.
const (
	watchdogName = "quorate-watchdog"
	ownPIDName   = "quorate-start"
)

func init() {
	if len(os.Args) == 0 {
		return
	}
	switch os.Args[0] {
	case watchdogName:
		os.Exit(runWatchdog(os.Stdin))
	case ownPIDName:
		os.Exit(execWithOwnPID(os.Args[1:]))
	}
}

// program returns the path of this program. On Linux the path works even after the program's file was replaced.
func program() (string, error) {
	if runtime.GOOS == "linux" {
		return "/proc/self/exe", nil
	}
	return os.Executable()
}

func selfCommand(args ...string) (*exec.Cmd, error) {
	path, err := program()
	if err != nil {
		return nil, err
	}
	return &exec.Cmd{Path: path, Args: args}, nil
}
