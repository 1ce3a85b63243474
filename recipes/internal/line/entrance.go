package line

import (
	"context"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/admit"
)

// A new claim costs this process more than its write: it reads the line, and opens a watch. In a
// flood of claims the process would do only that, and never meet the member's door. So claims wait
// at an entrance first, where waiting costs nothing. A claim leaves the entrance once it stands in
// its line.

type entrance struct {
	mu    sync.Mutex
	bound admit.Bound
	line  admit.Line
}

// Admit waits until this process has room for one more new claim. The caller calls leave once.
//
// Without try, Admit waits until ctx ends. With try it returns ErrBusy at once if the wait would take
// much of the caller's time, unless the majority is lost.
func (k *Keeper) Admit(ctx context.Context, try bool) (leave func(), err error) {
	g := &k.entrance
	g.mu.Lock()
	defer g.mu.Unlock()
	p, ok := g.line.Take(&g.bound, 1)
	if !ok {
		if try && g.line.Hopeless(&g.bound, admit.Patience(ctx, TryTimeout)) && !k.e.LostMajority() {
			k.NoteBusy(ErrBusy)
			return nil, ErrBusy
		}
		t := g.line.Join(1)
		g.mu.Unlock()
		select {
		case <-t.In:
		case <-ctx.Done():
		}
		g.mu.Lock()
		if p, ok = g.line.Redeem(&g.bound, t); !ok {
			if g.line.Still() < time.Second { // other claims get their answers
				k.NoteBusy(ErrBusy)
			}
			return nil, ctx.Err()
		}
	}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.line.Leave(&g.bound, p, true)
	}, nil
}
