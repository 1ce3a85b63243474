//go:build full

package seeds_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// operate acts as an operator: it pauses and resumes the queue, requeues dead letters, and removes pending items.
func (a *workers) operate(p *nodetest.Process, r *rand.Rand) {
	time.Sleep(upTo(r, time.Second))
	ctx, cancel := context.WithTimeout(p.Context(), time.Millisecond+upTo(r, 2*time.Second))
	defer cancel()
	q := a.queue(p)
	switch r.IntN(4) {
	case 0:
		a.operated(p, "paused", q.Pause(ctx))
		time.Sleep(upTo(r, 300*time.Millisecond))
		a.operated(p, "resumed", q.Resume(ctx))
	case 1, 2:
		its, err := q.DeadLetters(ctx, 1)
		a.operated(p, "looked", err)
		if len(its) > 0 {
			a.operated(p, "requeued", q.Requeue(ctx, its[0].ID))
		}
	case 3:
		its, err := q.Peek(ctx, 1)
		a.operated(p, "looked", err)
		if len(its) > 0 {
			a.checker.removing(its[0].Value)
			a.operated(p, "removed", q.Remove(ctx, its[0].ID))
		}
	}
}

func (a *workers) operated(p *nodetest.Process, what string, err error) {
	switch {
	case err == nil:
		a.w.count(what)
	case errors.Is(err, recipes.ErrNoItem), errors.Is(err, recipes.ErrTaken): // lost a race
	case errors.Is(err, recipes.ErrUnknownOutcome), errors.Is(err, recipes.ErrNoQuorum), errors.Is(err, rpctypes.ErrNoSpace):
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled), errors.Is(err, recipes.ErrClosed) && p.Crashed():
	default:
		a.w.t.Errorf("%s: %v", what, err)
	}
}
