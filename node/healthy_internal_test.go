package node

import (
	"context"
	"errors"
	"os"
	"testing"

	"github.com/quorate/quorate/node/internal/env"
)

// Healthy returns the reason why a node has stopped.
func TestHealthyAfterStop(t *testing.T) {
	t.Parallel()
	for want, end := range map[error]func(*testNode){
		ErrClosed: func(b *testNode) { b.Close() },
		ErrDataDir: func(b *testNode) {
			b.core.Change(t.Context(), env.Change{Apply: func(context.Context) error { return os.WriteFile(b.core.Dir.Paired(), []byte("{"), 0o600) }})
		},
	} {
		b := newTestNode(t, "b")
		end(b)
		if err := b.Healthy(t.Context()); !errors.Is(err, want) {
			t.Errorf("Healthy returned %v, want %v", err, want)
		}
	}
}
