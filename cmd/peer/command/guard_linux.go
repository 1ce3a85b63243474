package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/reexec"
	"github.com/quorate/quorate/node"
)

// keepWarmInterval is how often the guard uses its connections to the other nodes, to keep them open.
const keepWarmInterval = 20 * time.Second

// guard makes this process a subreaper, and runs CMD. Every process that CMD starts, even a daemon,
// then becomes a child of this process when its own parent ends. So wait(2) reports when all of
// them have exited.
func (c *call) guard(g *node.Guard) error {
	path, err := exec.LookPath(c.line.Cmd[0])
	if err != nil {
		return execError(c.line.Cmd[0], err)
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return failure(1, "CMD cannot be guarded", err.Error(), "run it without peer guard")
	}
	g.Begin()
	path, args := reexec.InheritSystemd(path, c.line.Cmd, os.Environ())
	cmd, err := syscall.ForkExec(path, args, &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}})
	if err != nil {
		return execError(c.line.Cmd[0], err)
	}
	c.signals.forwardTo(func(s os.Signal) {
		n, ok := s.(syscall.Signal)
		if ok && !(fromTerminal(n) && inForeground(os.Stdin)) {
			c.forwardSignal(cmd, n)
		}
		if n == syscall.SIGTSTP { // suspend this process too; otherwise the shell would keep waiting for it
			syscall.Kill(syscall.Getpid(), syscall.SIGSTOP)
		}
	})
	defer c.signals.forwardTo(nil)
	defer context.AfterFunc(c.ctx, func() { // an earlier signal or the product may cancel ctx
		s := syscall.SIGTERM
		if sig, ok := errors.AsType[signalError](context.Cause(c.ctx)); ok {
			if n, ok := sig.signal.(syscall.Signal); ok {
				s = n
			}
		}
		c.forwardSignal(cmd, s)
	})()
	warm, cancel := context.WithCancel(context.Background())
	warmed := make(chan struct{})
	go func() {
		defer close(warmed)
		c.keepWarm(warm, g.Warm)
	}()
	code, leases := c.awaitProgram(cmd, g)
	cancel()
	<-warmed
	if leases != nil {
		if err := c.release(leases); err != nil {
			c.logf("%v", err) // CMD's exit code is kept
		}
	}
	if code != 0 {
		return exit(code)
	}
	return nil
}

// fromTerminal reports whether s is a signal that a terminal sends to CMD as well as to this process.
func fromTerminal(s syscall.Signal) bool {
	return s == syscall.SIGINT || s == syscall.SIGQUIT || s == syscall.SIGTSTP
}

// forwardSignal sends a signal to CMD. If CMD has exited, it sends the signal to all children of this process.
func (c *call) forwardSignal(cmd int, s syscall.Signal) {
	children := childrenOf(os.Getpid())
	if slices.Contains(children, cmd) {
		children = []int{cmd}
	}
	for _, p := range children {
		syscall.Kill(p, s)
	}
}

// keepWarm keeps connections to the other nodes open. After a minute, it warns if no node has used
// the data directory yet. --data-dir is then probably wrong, which would otherwise go unnoticed
// until CMD dies.
func (c *call) keepWarm(ctx context.Context, warm func(context.Context) error) {
	wait := time.Second
	for i := 0; ; i++ {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
		attemptCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := warm(attemptCtx) // perhaps there is no node yet
		cancel()
		if i == 3 && errors.Is(err, fs.ErrNotExist) {
			c.logf("no node runs on %s yet: if CMD has one, --data-dir does not name that node's data directory", c.path("data-dir"))
		}
		wait = keepWarmInterval
	}
}

// awaitProgram waits for CMD, and for any successor that took over CMD's data directory. It returns the
// exit code of the last of these processes. If that process left leases behind, it kills all
// remaining descendants, waits for their exit, and returns the leases too.
func (c *call) awaitProgram(cmd int, g *node.Guard) (code int, leases *node.Legacy) {
	last := programExit{mayContinue: true, successor: cmd}
	for last.mayContinue {
		program, exitCode, ok := c.reapProgram(last.successor, g)
		if !ok {
			break
		}
		last = c.inspectExit(g, exitCode, program == cmd)
	}
	if last.err != nil {
		c.reportNotFreed(last.err)
		return last.code, nil
	}
	if last.leases != nil {
		killDescendants()
	}
	return last.code, last.leases
}

// A programExit is what a process of the program has left behind.
type programExit struct {
	code        int
	leases      *node.Legacy // nil if it held none
	err         error        // why its leases could not be taken
	mayContinue bool         // a descendant may have replaced it; err then counts only if no child is left
	successor   int          // that descendant, or unknownPID
}

// reapProgram reaps children until the process program has exited, and returns false if no child is left. It tries to
// identify an unknownPID first, and returns the result.
func (c *call) reapProgram(program int, g *node.Guard) (identified, code int, ok bool) {
	for {
		pid, status, err := reap(0)
		if err != nil {
			return program, 0, false
		}
		if program == unknownPID {
			program = c.findSuccessor(g)
		}
		if program == unknownPID || pid == program { // the exit code of an orphan is not the program's
			return program, statusCode(status), true
		}
	}
}

// inspectExit takes the leases of a process that has exited with code, or finds out that it may have a successor.
func (c *call) inspectExit(g *node.Guard, code int, isCmd bool) programExit {
	killed := code > 128 // a killed program has not handed over to a successor
	failed := killed || (isCmd && code != 0)
	leases, backgroundCode, err := awaitOrphanedLeases(g)
	if killed && isDirInUse(err) && unlocksSoon(g) {
		leases, _, err = awaitOrphanedLeases(g)
	}
	switch {
	case isDirInUse(err): // remember the PID now: the successor unlocks the directory some time before it exits
		return programExit{code: code, err: err, mayContinue: true, successor: c.findSuccessor(g)}
	case errors.Is(err, fs.ErrNotExist) && !failed: // perhaps it went into the background, and has not started its node yet
		return programExit{code: cmp.Or(code, backgroundCode), err: err, mayContinue: true, successor: unknownPID}
	}
	return programExit{code: code, leases: leases, err: err}
}

// reportNotFreed tells the user why the program's locks are not freed early.
func (c *call) reportNotFreed(err error) {
	reportError(c.app.ErrWriter, c.app.Name, c.notFreedError(err))
}

// unknownPID stands for a successor of CMD that has not been identified. Any child that ends may then be the program.
const unknownPID = 0

// findSuccessor returns the PID of the child that has the data directory, or unknownPID. Only this process can reap
// that child, so the PID stays valid, and the child's end is not missed.
func (c *call) findSuccessor(g *node.Guard) int {
	if !isDirLocked(g) { // the directory may still name a process from before a reboot
		return unknownPID
	}
	holder := disk.DirHolder(c.path("data-dir")) // first, since the search for children is slow
	if holder == 0 || !slices.Contains(childrenOf(os.Getpid()), holder) {
		return unknownPID
	}
	return holder
}

// successorTimeout is how long a process that CMD has started may need to replace CMD.
const successorTimeout = 5 * time.Second

// awaitOrphanedLeases returns the leases that the dead program held, or nil if it held none. A program that closed its
// node, or never had one, may have started a successor. So while descendants still run, awaitOrphanedLeases waits, for
// at most successorTimeout. If a successor locks the data directory meanwhile, the error wraps node.ErrInUse. code is
// the exit code of the last descendant that ended during the wait.
func awaitOrphanedLeases(g *node.Guard) (leases *node.Legacy, code int, err error) {
	for deadline := time.Now().Add(successorTimeout); ; time.Sleep(20 * time.Millisecond) {
		pid, status, reapErr := reap(syscall.WNOHANG)
		for pid > 0 { // a process that has exited is not a successor
			code = statusCode(status)
			pid, status, reapErr = reap(syscall.WNOHANG)
		}
		last := reapErr != nil || time.Now().After(deadline)
		leases, err = g.Take()
		switch {
		case err == nil && leases.Empty():
			leases.Drop()
			leases = nil
		case err == nil && leases.Closed() && !last:
			leases.Drop()
		case !errors.Is(err, fs.ErrNotExist):
			return leases, code, err
		}
		if last {
			return leases, code, err
		}
	}
}

// unlocksSoon reports whether the data directory becomes unlocked within a second. The lock can briefly outlive a
// killed process: between fork and exec, a child still holds its parent's open files and their locks.
func unlocksSoon(g *node.Guard) bool {
	for deadline := time.Now().Add(time.Second); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if !isDirLocked(g) {
			return true
		}
	}
	return false
}

// isDirLocked reports whether a process has the data directory.
func isDirLocked(g *node.Guard) bool {
	leases, err := g.Take()
	if err == nil {
		leases.Drop()
	}
	return isDirInUse(err)
}

// reap waits for a child. An error means that there is no child.
func reap(options int) (pid int, status syscall.WaitStatus, err error) {
	for {
		if pid, err = syscall.Wait4(-1, &status, options, nil); !errors.Is(err, syscall.EINTR) {
			return pid, status, err
		}
	}
}

// killDescendants kills all descendants. The children of a killed process become children
// of this process. So no descendant is left once this process has no child.
func killDescendants() {
	for {
		for _, p := range childrenOf(os.Getpid()) {
			syscall.Kill(p, syscall.SIGKILL)
		}
		pid, _, err := reap(syscall.WNOHANG)
		if err != nil {
			return
		}
		if pid == 0 {
			time.Sleep(time.Millisecond)
		}
	}
}

// childrenOf returns the direct children of a process.
func childrenOf(parent int) (children []int) {
	stats, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, file := range stats {
		text, err := os.ReadFile(file)
		if err != nil {
			continue // gone meanwhile
		}
		after := string(text[strings.LastIndexByte(string(text), ')')+1:]) // the process name may contain spaces
		if f := strings.Fields(after); len(f) > 1 && f[1] == strconv.Itoa(parent) {
			if pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file))); err == nil {
				children = append(children, pid)
			}
		}
	}
	return children
}

// checkAloneInCgroup returns nil if this process is the only one in its control group.
func checkAloneInCgroup(ctx context.Context) error {
	self, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}
	_, path, ok := strings.Cut(strings.TrimSpace(string(self)), "0::")
	if !ok || strings.Contains(path, "\n") {
		return errors.New("this machine has no unified control groups (cgroup v2)")
	}
	if filepath.Base(path) == ".control" { // where systemd runs ExecStopPost= of a unit with Delegate=
		path = filepath.Dir(path)
	}
	group := filepath.Join("/sys/fs/cgroup", path)
	for deadline := time.Now().Add(time.Second); ; { // a killed process may need a moment to exit
		others, err := processesIn(group)
		if err != nil {
			return err
		}
		if len(others) == 0 {
			return nil
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			return fmt.Errorf("%d other processes run in the control group %s, one of them is %s", len(others), path, others[0])
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// processesIn lists the other processes in a control group and its subgroups. It fails if this
// process is not among them.
func processesIn(group string) (others []string, err error) {
	self := false
	err = filepath.WalkDir(group, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.Name() != "cgroup.procs" {
			return err
		}
		text, err := os.ReadFile(path)
		for pid := range strings.FieldsSeq(string(text)) {
			if pid == strconv.Itoa(os.Getpid()) {
				self = true
			} else {
				others = append(others, pid)
			}
		}
		return err
	})
	if err == nil && !self {
		err = fmt.Errorf("%s does not list this process", group)
	}
	return others, err
}
