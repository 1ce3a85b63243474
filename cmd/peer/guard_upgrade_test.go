//go:build unix

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/testenv"
)

// The successor survives even if its predecessor had no quorum to release its locks.
func TestGuardOfASuccessorWithoutQuorum(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	all := startGuarded(t)
	all[0].requestLock("the lock")
	pid, _ := all[0].awaitLock(t)
	for _, p := range all[1:] {
		p.Process.Signal(syscall.SIGTERM)
		p.Wait()
	}
	all[0].requestLock("upgrade")
	for syscall.Kill(pid, 0) == nil {
		time.Sleep(10 * time.Millisecond)
	}
	again := exec.Command(all[1].Args[0], all[1].Args[1:]...)
	if _, err := again.StdinPipe(); err != nil { // it exits when stdin is closed
		t.Fatal(err)
	}
	if err := again.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		again.Process.Signal(syscall.SIGTERM)
		again.Wait()
	})
	all[0].ready(t)
}

// abandonedDataDir returns a data directory. Its subdirectory "begun" has the files left by a process that ran a node
// and held a lease; closed is whether that process closed the node.
func abandonedDataDir(t *testing.T, closed bool) string {
	dir := t.TempDir()
	if err := bootstrap.SaveState(dir, rules.NewState()); err != nil {
		t.Fatal(err)
	}
	writeAbandonedState(t, filepath.Join(dir, "begun"), "one", closed)
	return dir
}

func writeAbandonedState(t *testing.T, dir, runID string, closed bool) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"alive":       fmt.Sprintf(`{"format":1,"life":%q}`, runID),
		"leases.json": fmt.Sprintf(`{"format":1,"leases":[7],"life":%q,"closed":%v}`, runID, closed),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// startNodeScript imitates a node in a shell script: descriptor 9 locks the file "alive".
const startNodeScript = `exec 9<>"$0/begun/alive"; flock 9; mv "$0"/begun/* "$0"; `

// A successor may read its data for longer than guard waits for one. It has locked the directory by
// then, and the file alive not yet.
func TestGuardOfASuccessorThatStarts(t *testing.T) {
	t.Parallel()
	c := exec.Command("peer", "guard", "--data-dir", abandonedDataDir(t, true), "--", "sh", "-c",
		startNodeScript+`exec 9>&-; flock "$0" sh -c ': >"$0/on"; sleep 0.5; exit 3' "$0" & while [ ! -e "$0/on" ]; do sleep 0.01; done`)
	c.Args = append(c.Args, c.Args[3])
	if out, err := c.CombinedOutput(); c.ProcessState.ExitCode() != 3 {
		t.Errorf("guard did not wait for the successor: %v\n%s", err, out)
	}
}

// Between fork and exec, a child shares its parent's descriptors and their locks. It must not be mistaken for a
// successor, either of CMD or of a successor that is killed later.
func TestGuardWhileAChildStarts(t *testing.T) {
	t.Parallel()
	const (
		killed    = `(sleep 0.2; exec sleep 60 9>&-) >/dev/null 2>&1 & (sleep 0.01) & kill -9 $$`
		successor = startNodeScript + `: >"$0/on"; sleep 0.5; ` + killed
	)
	for name, cmd := range map[string]string{
		"of the program":   startNodeScript + killed,
		"of its successor": `sh -c '` + successor + `' "$0" & while [ ! -e "$0/on" ]; do sleep 0.01; done`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := exec.Command("peer", "guard", "--data-dir", abandonedDataDir(t, false), "--", "sh", "-c", cmd)
			c.Args = append(c.Args, c.Args[3])
			start := time.Now()
			out, err := c.CombinedOutput()
			if took := time.Since(start); took > 50*time.Second || c.ProcessState.ExitCode() != 128+9 {
				t.Errorf("guard ended after %v: %v\n%s", took, err, out)
			}
		})
	}
}

// A program that daemonizes starts its node after CMD has exited. State left by a previous run, after a power loss, is
// no reason to kill it.
func TestGuardOfADaemonAfterPowerLoss(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for name, first := range map[string]string{"whole": "", "damaged": "", "slow": "sleep 7"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := abandonedDataDir(t, false)
			writeAbandonedState(t, dir, "before", false)
			if name == "damaged" {
				if err := os.Truncate(filepath.Join(dir, "alive"), 0); err != nil {
					t.Fatal(err)
				}
			}
			c := exec.Command("peer", "guard", "--data-dir", dir, "--", "sh", "-c",
				`setsid sh -c 'sleep 1; `+first+`
				`+startNodeScript+`sleep 1; exit 3' "$0" >/dev/null 2>&1 &`, dir)
			if out, err := c.CombinedOutput(); c.ProcessState.ExitCode() != 3 {
				t.Errorf("the daemon did not end by itself: %v\n%s", err, out)
			}
		})
	}
}

// A program fails before it has a node, and leaves a helper behind. Its supervisor must learn of the failure.
func TestGuardOfAFailedStart(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const helper = `(for i in $(seq 300); do [ -d "$0" ] || break; sleep 0.1; done) >/dev/null 2>&1 &`
	dir := t.TempDir()
	c := exec.Command("peer", "guard", "--data-dir", dir, "--", "sh", "-c", helper+" exit 7", dir)
	if out, err := c.CombinedOutput(); c.ProcessState.ExitCode() != 7 {
		t.Errorf("guard exited with %v\n%s", err, out)
	}
}
