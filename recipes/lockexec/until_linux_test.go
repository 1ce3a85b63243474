package lockexec

import (
	"errors"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/recipes"
)

// The caller is frozen once the command has started, so only the watchdog can kill the command.
func TestPausedAtTheStart(t *testing.T) {
	t.Parallel()
	cmd := exec.Command("sleep", "600")
	at := sync.OnceValue(func() time.Time { return time.Now().Add(time.Second) })
	freeze := sync.OnceFunc(func() {
		if !testenv.Poll(time.Minute, func() bool { return syscall.Kill(cmd.Process.Pid, 0) != nil }) {
			t.Error("the command runs a minute after its deadline")
		}
	})
	deadline := func() time.Time {
		if cmd.Process != nil {
			freeze()
		}
		return at()
	}
	if _, err := RunUntil(t.Context(), deadline, cmd, Options{Grace: 200 * time.Millisecond}); !errors.Is(err, recipes.ErrLost) {
		t.Errorf("it ended with %v", err)
	}
}
