package command

import (
	"context"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// suspendPollInterval is how often lendTerminal checks whether CMD was suspended, for example by Ctrl-Z.
const suspendPollInterval = 100 * time.Millisecond

// lendTerminal makes CMD's process group the terminal's foreground group, so that an editor or a
// shell under a lock can read keys, and gets Ctrl-C itself. It does so only if peer is in the
// foreground, and both stdin and stdout are the terminal. In a pipeline the other processes would
// lose the terminal. The returned function takes the terminal back.
//
// Ctrl-Z would suspend CMD, and no shell would resume its group. So a suspended CMD is resumed at
// once.
func lendTerminal(cmd *exec.Cmd, logf func(string, ...any)) (takeBack func()) {
	in, ok := cmd.Stdin.(*os.File)
	out, ok2 := cmd.Stdout.(*os.File)
	if !ok || !ok2 || !inForeground(in) || !inForeground(out) {
		return func() {}
	}
	tty := int(in.Fd())
	cmd.SysProcAttr = &syscall.SysProcAttr{Foreground: true, Ctty: tty}

	done := make(chan struct{})
	var watch sync.WaitGroup
	watch.Go(func() {
		tick := time.NewTicker(suspendPollInterval)
		defer tick.Stop()
		for gone := 0; ; {
			select {
			case <-done:
				return
			case <-tick.C:
			}
			front, err := unix.IoctlGetInt(tty, unix.TIOCGPGRP)
			if err == nil && front != unix.Getpgrp() && unix.Kill(-front, 0) == unix.ESRCH {
				if front == gone { // CMD's group is gone, but we still wait for its descendants: take the terminal back, to get Ctrl-C
					setForeground(tty)
				}
				gone = front // wait one more tick: a shell under the lock may be about to take the terminal
				continue
			}
			gone = 0
			var info unix.Siginfo
			err = unix.Waitid(unix.P_ALL, 0, &info, unix.WSTOPPED|unix.WNOHANG|unix.WNOWAIT, nil)
			if err != nil || info.Signo == 0 {
				continue // no process is stopped
			}
			if front, err := unix.IoctlGetInt(tty, unix.TIOCGPGRP); err == nil && front != unix.Getpgrp() {
				logf("not suspended: the lock is held")
				unix.Kill(-front, unix.SIGCONT)
			}
		}
	})
	return func() {
		close(done)
		watch.Wait()
		setForeground(tty)
	}
}

// inForeground reports whether f is our terminal, and our process group is its foreground group.
func inForeground(f *os.File) bool {
	front, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
	return err == nil && front == unix.Getpgrp()
}

// setForeground gives the terminal back to this process group. A group in the background gets
// SIGTTOU when it does so, unless the calling thread blocks the signal.
func setForeground(tty int) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var block, before unix.Sigset_t
	n, bits := uint(unix.SIGTTOU-1), 1024/uint(len(block.Val)) // the set has 1,024 bits
	block.Val[n/bits] |= 1 << (n % bits)
	if unix.PthreadSigmask(unix.SIG_BLOCK, &block, &before) != nil {
		return
	}
	unix.IoctlSetPointerInt(tty, unix.TIOCSPGRP, unix.Getpgrp())
	unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
}

// terminalWidth returns the width of the terminal f, or 0 if f is not a terminal.
func terminalWidth(f *os.File) int {
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return 0
	}
	if size.Col == 0 { // a terminal that reports no size
		return 80
	}
	return int(size.Col)
}

// readerClosed returns true as soon as the reader of the pipe f has closed its end. If ctx is done first, it returns
// false within a second.
func readerClosed(ctx context.Context, f *os.File) bool {
	for fds := []unix.PollFd{{Fd: int32(f.Fd())}}; ctx.Err() == nil; {
		n, err := unix.Poll(fds, 1000)
		if n > 0 {
			return fds[0].Revents&unix.POLLERR != 0
		}
		if err != nil && err != unix.EINTR {
			return false
		}
	}
	return false
}

// childAttr puts a process into its own group, so that Ctrl-C does not reach
// it. The process dies with the thread that starts it.
func childAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
