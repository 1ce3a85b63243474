package node_test

import (
	"bytes"
	"log/slog"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// logBuffer is a buffer that is safe for concurrent use.
type logBuffer struct {
	mu  sync.Mutex
	all bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all.String()
}

// slowWarnings matches the warnings that etcd rightly logs on a busy machine.
var slowWarnings = regexp.MustCompile(`(?m)^.* msg="([^"]*took too long(, leader is overloaded[^"]*)?|slow fdatasync)".*\n`)

// A healthy start logs no warnings, although the nodes briefly wait for each other.
func TestHealthyStartIsQuiet(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		var output logBuffer
		log := slog.New(slog.NewTextHandler(&output, &slog.HandlerOptions{Level: slog.LevelWarn}))
		began := time.Now()
		cfg := make([]node.Config, n)
		for i := range cfg {
			cfg[i].Logger = log
		}
		nodetest.Cluster(t, n, cfg...)
		if took := time.Since(began); took > 4*time.Second {
			t.Logf("%d nodes took %v, so that a warning may be right:\n%s", n, took, &output)
		} else if text := slowWarnings.ReplaceAllString(output.String(), ""); text != "" {
			t.Errorf("a healthy start of %d nodes says\n%s", n, text)
		}
	}
}
