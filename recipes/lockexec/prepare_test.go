//go:build unix

package lockexec

import (
	"fmt"
	"os/exec"
	"reflect"
	"slices"
	"syscall"
	"testing"
	"time"
)

type fenced struct {
	*fakeLock
	fence int64
}

func (f fenced) Fence() int64 { return f.fence }

// Two commands may be given one environment: each gets the fence of its own lock.
func TestSharedEnvironment(t *testing.T) {
	env := append(make([]string, 0, 100), "A=1")
	var cmds []*exec.Cmd
	for fence := range int64(2) {
		cmd := exec.Command("true")
		cmd.Env = env
		addLockEnv(cmd, fenced{newFakeLock(time.Minute), fence})
		cmds = append(cmds, cmd)
	}
	for fence, cmd := range cmds {
		if want := fmt.Sprintf("PEER_FENCE=%d", fence); !slices.Contains(cmd.Env, want) {
			t.Errorf("%q, want %s", cmd.Env, want)
		}
	}
}

// The caller may share its process attributes with commands that hold no lock. Those must not die with a thread of this
// process, or leave its group.
func TestSharedAttributes(t *testing.T) {
	attr := &syscall.SysProcAttr{Chroot: "/", Pgid: 7}
	cmd := exec.Command("true")
	cmd.SysProcAttr = attr
	setProcessGroup(cmd)
	if !reflect.DeepEqual(attr, &syscall.SysProcAttr{Chroot: "/", Pgid: 7}) {
		t.Errorf("the caller's became %+v", attr)
	}
	if a := cmd.SysProcAttr; !a.Setpgid || a.Pgid != 0 || a.Chroot != "/" {
		t.Errorf("the command's are %+v", a)
	}
}
