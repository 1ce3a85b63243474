package node

import (
	"context"
	"errors"
	"os"
	"testing"

	"github.com/quorate/quorate/node/internal/env"
)

// A node that has ended says why.
func TestHealthyAfterTheEnd(t *testing.T) {
	t.Parallel()
	for want, end := range map[error]func(*box){
		ErrClosed: func(b *box) { b.Close() },
		ErrDataDir: func(b *box) {
			b.core.Change(t.Context(), env.Change{Apply: func(context.Context) error { return os.WriteFile(b.core.Dir.Paired(), []byte("{"), 0o600) }})
		},
	} {
		b := newBox(t, "b")
		end(b)
		if err := b.Healthy(t.Context()); !errors.Is(err, want) {
			t.Errorf("Healthy says %v, want %v", err, want)
		}
	}
}
