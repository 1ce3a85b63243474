//go:build unix && !linux

package lockexec

import "syscall"

// dieWithParent does nothing: this system has no parent-death signal. The watchdog kills the command.
func dieWithParent(*syscall.SysProcAttr) {}
