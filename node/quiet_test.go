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
type lines struct {
	mu  sync.Mutex
	all bytes.Buffer
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all.Write(p)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all.String()
}

// slowWarnings matches the warnings that etcd rightly logs on a busy machine.
var slow = regexp.MustCompile(`(?m)^.* msg="([^"]*took too long(, leader is overloaded[^"]*)?|slow fdatasync)".*\n`)

// A healthy start logs no warnings, although the nodes briefly wait for each other.
func TestHealthyStartIsQuiet(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		var said lines
		log := slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelWarn}))
		began := time.Now()
		cfg := make([]node.Config, n)
		for i := range cfg {
			cfg[i].Logger = log
		}
		nodetest.Cluster(t, n, cfg...)
		if took := time.Since(began); took > 4*time.Second {
			t.Logf("%d nodes took %v, so that a warning may be right:\n%s", n, took, &said)
		} else if text := slow.ReplaceAllString(said.String(), ""); text != "" {
			t.Errorf("a healthy start of %d nodes says\n%s", n, text)
		}
	}
}
