package reexec

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"
)

// PID 1 of a container inherits orphaned processes and must reap them.
func TestReapOrphans(t *testing.T) {
	t.Parallel()
	c := exec.Command("unshare", "--user", "--map-root-user", "--pid", "--fork", "--mount-proc", os.Args[0])
	c.Env = append(os.Environ(), "WRAPPED=first")
	out, err := c.CombinedOutput()
	if strings.Contains(string(out), "unshare") || errors.Is(err, exec.ErrNotFound) {
		t.Skipf("no container here: %v\n%s", err, out)
	}
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func runAsPID1() int {
	defer ReapOrphans()()
	out, err := exec.Command("sh", "-c", "sleep 0.1 >/dev/null & echo $!").Output()
	if err != nil {
		fmt.Println(err)
		return 1
	}
	orphan, err := strconv.Atoi(strings.TrimSpace(string(out)))
	if err != nil {
		fmt.Println(err)
		return 1
	}
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if new(scan).stat(orphan) == nil {
			return 0
		}
	}
	fmt.Println("the orphan is still there, in state", string(new(scan).stat(orphan)[0]))
	return 1
}

// A command gets what systemd meant for the process that starts it: its watchdog, and its sockets.
func TestInheritSystemd(t *testing.T) {
	me := strconv.Itoa(os.Getpid())
	for env, want := range map[string]string{
		"WATCHDOG_PID=" + me + " LISTEN_PID=" + me: "own own",
		"WATCHDOG_PID=1 LISTEN_PID=" + me:          "1 own",
		"WATCHDOG_PID=1 LISTEN_PID=2":              "1 2",
	} {
		all := append(os.Environ(), strings.Fields(env)...)
		path, args := InheritSystemd("/bin/sh", []string{"sh", "-c", "echo $WATCHDOG_PID $LISTEN_PID | sed s/$$/own/g; exit 7"}, all)
		c := &exec.Cmd{Path: path, Args: args, Env: all}
		out, err := c.Output()
		if got := strings.TrimSpace(string(out)); got != want || c.ProcessState.ExitCode() != 7 {
			t.Errorf("%s: %q, %v", env, got, err)
		}
	}
}
