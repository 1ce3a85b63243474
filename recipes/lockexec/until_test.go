//go:build unix

package lockexec

import (
	"errors"
	"os/exec"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// A job is stopped once its deadline is no longer extended, and is distinguished from one that exited by itself.
func TestRunUntil(t *testing.T) {
	t.Parallel()
	cmd, notes := selfCommand(t, "obedient")
	var deadline atomic.Pointer[time.Time]
	set := func(d time.Duration) { at := time.Now().Add(d); deadline.Store(&at) }
	set(time.Hour)
	go func() { await(t, notes, "started"); set(time.Minute) }()
	exit, err := RunUntil(t.Context(), func() time.Time { return *deadline.Load() }, cmd, Options{Grace: time.Minute})
	if exit != 7 || !errors.Is(err, recipes.ErrLost) {
		t.Errorf("exit %d, %v", exit, err)
	}
	if _, ok := notes()["terminated"]; !ok {
		t.Errorf("it got no TERM: %v", notes())
	}
	late, more := selfCommand(t, "env")
	past := time.Now()
	if exit, err := RunUntil(t.Context(), func() time.Time { return past }, late); exit != -1 || !errors.Is(err, recipes.ErrLost) || len(more()) != 0 {
		t.Errorf("after the deadline: exit %d, %v, %v", exit, err, more())
	}
}

// Without a lock, the command's background processes are not awaited.
func TestRunInBackground(t *testing.T) {
	t.Parallel()
	began := time.Now()
	cmd := exec.Command("sh", "-c", "sleep 60 & exit 3")
	exit, err := RunUntil(t.Context(), nil, cmd)
	syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	if took := time.Since(began); exit != 3 || err != nil || took > 50*time.Second {
		t.Errorf("exit %d, %v, after %v", exit, err, took)
	}
}
