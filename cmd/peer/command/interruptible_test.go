package command

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// interruptedInput is a terminal at which the user presses Ctrl-C once.
type interruptedInput struct {
	signals chan os.Signal
	closed  <-chan struct{}
}

func (in interruptedInput) Read([]byte) (int, error) {
	select {
	case in.signals <- os.Interrupt:
	case <-in.closed:
	}
	<-in.closed
	return 0, io.EOF
}

func TestFirstInterruptStopsReading(t *testing.T) {
	t.Setenv("PEER_SOCKET", filepath.Join(t.TempDir(), "none"))
	for _, line := range []string{"kv put k -", "setting set s -", "queue enqueue q -", "snapshot show -", "snapshot restore -", "config from-etcd -"} {
		signals := make(chan os.Signal)
		var stderr strings.Builder
		app := App()
		app.Reader = interruptedInput{signals, t.Context().Done()}
		app.ErrWriter = &stderr
		if code := Run(WithSignals(t.Context(), signals), app, strings.Fields("peer "+line)); code != 130 {
			t.Errorf("%s: exit code %d: %s", line, code, &stderr)
		}
	}
}

func TestSpoolSnapshotLimit(t *testing.T) {
	data := make([]byte, 4096)
	for limit, fits := range map[int64]bool{4096: true, 4095: false} {
		err := spoolSnapshot(io.Discard, t.TempDir(), bytes.NewReader(data), limit)
		if (err == nil) != fits {
			t.Errorf("limit %d: %v", limit, err)
		}
	}
}
