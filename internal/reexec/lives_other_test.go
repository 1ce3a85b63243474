//go:build unix && !linux

package reexec

import "syscall"

const findsStrays = false

func lives(pid int) bool { return syscall.Kill(pid, 0) == nil }

func first() int { return 1 }
