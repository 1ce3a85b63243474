//go:build unix

package reexec

import (
	"os/exec"
	"syscall"
	"testing"
)

// The ID of an exited process group may be reused while a process that left the group is still running.
func TestExitedGroup(t *testing.T) {
	cmd := exec.Command("true")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
	run := Run{Group: cmd.Process.Pid}
	if !run.Exited() || run.Group != 0 {
		t.Errorf("signals would go to group %d", run.Group)
	}
}
