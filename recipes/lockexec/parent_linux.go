package lockexec

import "syscall"

// dieWithParent makes the kernel kill the command when this process dies, even by SIGKILL. The
// watchdog kills the rest of its group.
func dieWithParent(a *syscall.SysProcAttr) { a.Pdeathsig = syscall.SIGKILL }
