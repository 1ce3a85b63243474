package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/cluster-test/app"
)

// under waits until cmd, which is peer guard, has started the program that it guards.
func (p *process) under() error {
	defer close(p.known)
	// Else nobody might wait for a program whose guard is dead.
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return err
	}
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if pid := childOf(p.cmd.Process.Pid); pid > 0 && isApp(pid) {
			var err error
			p.guard = p.cmd.Process
			p.program, err = os.FindProcess(pid) // by a handle: no other process is ever meant
			return err
		}
		if _, err := os.Stat(fmt.Sprint("/proc/", p.cmd.Process.Pid)); err != nil {
			break
		}
	}
	return p.explain(errors.New("peer guard starts nothing"))
}

// isApp reports that the process is the application, and not what starts it in the background.
func isApp(pid int) bool {
	text, err := os.ReadFile(fmt.Sprint("/proc/", pid, "/cmdline"))
	return err == nil && strings.HasSuffix(string(text), "\x00"+app.Arg+"\x00") && !strings.Contains(string(text), app.PeerArg)
}

func childOf(parent int) int {
	stats, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, file := range stats {
		text, err := os.ReadFile(file)
		if err != nil {
			continue // gone meanwhile
		}
		// The state and the parent follow the program's name, which may hold anything.
		if f := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:])); len(f) > 1 && f[1] == strconv.Itoa(parent) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			return pid
		}
	}
	return 0
}

// loseGuard kills the guard alone, if there is one.
func (p *process) loseGuard() {
	if p.guard != nil {
		p.guard.Kill()
		p.guard = nil
	}
}

// off ends all that runs there, as when the machine loses its power.
func (p *process) off() bool {
	p.loseGuard()
	return p.kill()
}

// lose is a machine that is gone: nobody is left to free what its program held.
func (n *Node) lose() error {
	n.loseGuard()
	return n.crash()
}

// dieGuarded is like crash, for a guarded program. The guard makes the other nodes free the
// program's locks.
func (n *Node) dieGuarded() error {
	if n.guard != nil {
		before, err := os.ReadFile(n.log)
		if err := errors.Join(err, n.crash()); err != nil {
			return err
		}
		after, err := os.ReadFile(n.log)
		if said := string(after[min(len(before), len(after)):]); strings.Contains(said, "peer: ") {
			return fmt.Errorf("its guard freed nothing: %s", said)
		}
		return err
	}
	if err := n.crash(); err != nil {
		return err
	}
	args := n.command(app.GuardArg, n.cfg.Data())
	guard := exec.Command(args[0], args[1:]...)
	guard.Env = n.cmd.Env
	if out, err := guard.CombinedOutput(); err != nil {
		return fmt.Errorf("free what it held: %w: %s", err, out)
	}
	return nil
}

// dieWithGuard kills the program, and its guard while the guard kills, reaps, or tells the other
// nodes. What is not freed then ends by its TTL.
func (n *Node) dieWithGuard() error {
	if n.guard == nil {
		return errors.New("its guard was gone before")
	}
	n.program.Kill()
	time.Sleep(time.Duration(n.cfg.Life*7%30) * time.Millisecond)
	n.loseGuard()
	if !n.kill() {
		return errors.New("the process ended by itself")
	}
	return nil
}

// orphan kills the guard alone. The program goes on, and keeps what it holds; when it dies
// later, that ends by its TTL.
func (n *Node) orphan() error {
	if n.guard == nil {
		return errors.New("its guard was gone before")
	}
	n.loseGuard()
	time.Sleep(200 * time.Millisecond)
	_, err := n.answer(context.Background())
	return err
}
