//go:build full

package seeds_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

const lockDelay = 2 * time.Second

// TestDelay checks LockOptions.Delay over hundreds of seeds: the lock stays unavailable for the delay after a holder is
// lost, however its process exits.
func TestDelay(t *testing.T) {
	testenv.Long(t)
	runSeeds(t, plan{
		seeds:         300,
		faultDuration: 10 * time.Second,
		required:      []string{"acquired", "after a loss"},
		newActor: func(w *world) actor {
			return &delayLockers{w: w, released: map[*recipes.Held]bool{}, revoked: map[string]bool{}}
		},
	})
}

// delayLockers use one lock with a delay, and check its grants.
type delayLockers struct {
	w *world

	mu       sync.Mutex
	held     []*recipes.Held
	released map[*recipes.Held]bool
	revoked  map[string]bool // leases that were revoked externally
}

func (a *delayLockers) start(p *nodetest.Process, _ int, _ *rand.Rand) {
	a.w.repeat(p, func(r *rand.Rand) {
		ctx, cancel := context.WithTimeout(p.Context(), time.Second+upTo(r, 10*time.Second))
		defer cancel()
		h, err := a.lock(ctx, p.Recipes())
		if err != nil {
			classifyAcquireError(a.w, p, err)
			return
		}
		select {
		case <-h.Context(p.Context()).Done():
		case <-time.After(upTo(r, 2*time.Second)):
		}
		a.release(h, r)
	})
}

func (a *delayLockers) lock(ctx context.Context, c *recipes.Client) (*recipes.Held, error) {
	h, err := c.Mutex("x", recipes.LockOptions{Delay: lockDelay}).Lock(ctx)
	if err == nil {
		a.w.count("acquired")
		a.checkGrant(h)
	}
	return h, err
}

func (a *delayLockers) release(h *recipes.Held, r *rand.Rand) {
	a.mu.Lock()
	if h.Err() == nil {
		a.released[h] = true // rechecked below, since it may be lost at this instant
	}
	a.mu.Unlock()
	release(a.w, h, r)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.released[h] = a.released[h] && h.Err() == nil
}

// checkGrant compares the time of a grant with the deadlines of earlier holders that neither released the lock nor had
// it broken.
func (a *delayLockers) checkGrant(h *recipes.Held) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, o := range a.held {
		if a.released[o] || a.revoked[lease(o.Key())] {
			continue
		}
		a.w.count("after a loss")
		if closed := time.Since(o.Deadline()); closed < lockDelay {
			a.w.t.Errorf("%s has the lock %v after the deadline of %s, which was lost: %v", h.Key(), closed, o.Key(), o.Err())
		}
	}
	a.held = append(a.held, h)
}

func (a *delayLockers) victim(*rand.Rand) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.held) == 0 || !a.held[len(a.held)-1].Valid() {
		return ""
	}
	key := a.held[len(a.held)-1].Key()
	a.revoked[lease(key)] = true
	return key
}

func (a *delayLockers) afterFaults() {
	ctx, cancel := context.WithTimeout(a.w.t.Context(), time.Minute)
	defer cancel()
	h, err := a.lock(ctx, a.w.v.Recipes())
	if err != nil {
		a.w.t.Fatalf("no progress after all faults are over: %v\nwait queue: %v", err, a.w.keys(lockKeys))
	}
	a.release(h, a.w.rand())
}

func (a *delayLockers) idle() {
	if left := a.w.keys(lockKeys); len(left) > 0 {
		a.w.t.Errorf("left in the wait queue by live processes: %v", left)
	}
}

func (a *delayLockers) mayRemain(string) bool { return false }
