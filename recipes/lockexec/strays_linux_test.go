package lockexec

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// A child in its own process group, as under timeout(1), still works under the lock: the lock is held for it, and it
// gets the command's signals. A daemon does not hold the lock.
func TestStrays(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		script  string
		signal  bool
		minTime time.Duration
		exit    int
	}{
		"left":     {"timeout 2 sleep 60 & exit 3", false, 1900 * time.Millisecond, 3},
		"daemon":   {"setsid sleep 55 & echo $! >$BEGUN; sleep 0.2; exit 3", false, 0, 3},
		"Ctrl-C":   {"exec bash -c 'set -m; sleep 60 & sleep 0.2; kill -INT $$'", false, 0, 128 + 2},
		"signaled": {": >$BEGUN; timeout 60 sleep 60; exit 3", true, 0, 128 + 15},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			begun := t.TempDir() + "/begun"
			cmd := exec.Command("sh", "-c", tc.script)
			cmd.Env = append(os.Environ(), "BEGUN="+begun)
			signals := make(chan os.Signal, 1)
			go func() {
				for tc.signal {
					if _, err := os.Stat(begun); err == nil {
						time.Sleep(500 * time.Millisecond) // for timeout to begin
						signals <- syscall.SIGTERM
						return
					}
					time.Sleep(10 * time.Millisecond)
				}
			}()
			began := time.Now()
			exit, err := run(t.Context(), newFakeLock(10*time.Second), cmd, Options{Signals: signals})
			if text, err := os.ReadFile(begun); err == nil {
				if daemon, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil && syscall.Kill(daemon, syscall.SIGKILL) != nil {
					t.Error("the daemon was ended")
				}
			}
			if took := time.Since(began); exit != tc.exit || err != nil || took < tc.minTime || took > 50*time.Second {
				t.Errorf("exit %d, %v, after %v", exit, err, took)
			}
		})
	}
}

// In a container the session may have begun outside, and then has the number 0.
func TestStraysInAContainer(t *testing.T) {
	t.Parallel()
	container := []string{"--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc"}
	if out, err := exec.Command("unshare", append(container, "true")...).CombinedOutput(); err != nil {
		t.Skipf("no PID namespace: %v: %s", err, out)
	}
	out, err := exec.CommandContext(t.Context(), "unshare", append(container, os.Args[0], "-test.v", "-test.run=^TestStrays$/daemon")...).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "PASS: TestStrays/daemon") {
		t.Errorf("%v: %s", err, out)
	}
}
