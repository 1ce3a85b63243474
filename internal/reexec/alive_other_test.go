//go:build unix && !linux

package reexec

import "syscall"

const findsStrays = false

func isAlive(pid int) bool { return syscall.Kill(pid, 0) == nil }

func runAsPID1() int { return 1 }
