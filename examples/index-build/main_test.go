//go:build full

package main

import (
	"context"
	"log"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// logBuffer is a program's log. A line that contains hold does not return before the test ends.
type logBuffer struct {
	hold string
	end  <-chan struct{}

	mu   sync.Mutex
	text strings.Builder
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	l.text.Write(b)
	l.mu.Unlock()
	if l.hold != "" && strings.Contains(string(b), l.hold) {
		<-l.end
	}
	return len(b), nil
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *logBuffer) await(t *testing.T, text string) {
	t.Helper()
	for end := time.Now().Add(3 * time.Minute); !strings.Contains(l.String(), text); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("it has not said %q, but:\n%s", text, l)
		}
	}
}

func TestBuilderDies(t *testing.T) {
	testenv.Long(t)
	docs := t.TempDir()
	for name, text := range map[string]string{"a.txt": "one two", "b.txt": "two three"} {
		if err := os.WriteFile(filepath.Join(docs, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	cfg := node.Config{TTL: 3 * time.Second}
	m := nodetest.Cluster(t, 3, cfg)
	var programs sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer programs.Wait()
	defer cancel()
	start := func(i int, docs, hold string) *logBuffer {
		s, c := &logBuffer{hold: hold, end: ctx.Done()}, m.Node(i).Recipes()
		programs.Go(func() { serve(ctx, c, docs, log.New(s, "", 0)) })
		return s
	}
	const whole = "searching in index 1, of 3 words"
	nothing := filepath.Join(docs, "missing") // new machines cannot build an index themselves

	// The builder dies half way. The next one builds the first index that anybody sees.
	start(0, docs, "b.txt").await(t, "b.txt")
	m.Kill(0)
	m.Restart(0) // without the program: it only votes
	second := start(1, docs, "")
	second.await(t, "indexing")
	newcomer := start(m.Add(cfg), nothing, "")
	second.await(t, whole)
	newcomer.await(t, whole)

	// The builder dies after its end. A new machine gets the index, though nobody builds another.
	m.Kill(1)
	start(m.Add(cfg), nothing, "").await(t, whole)
}
