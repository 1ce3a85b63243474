//go:build full

package seeds_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

const electionKeys = allKeys + "election/"

// TestElection checks the guarantees of elections over a thousand seeds. Fences are unique and increase. No two leaders
// are valid at once, and the leader is the head of the server's wait queue. Before a leader's key is deleted, its
// context is cancelled and, under Run, its callback has returned. Observers never regress to an older leader or value.
// After the faults a leader is elected, and the wait queue ends up empty. The workload includes priorities, transfers,
// and failing health checks and callbacks.
func TestElection(t *testing.T) {
	testenv.Long(t)
	runSeeds(t, plan{
		seeds:    1000,
		required: []string{"acquired", "lost", "unknown outcome", "heir led", "gave way", "unfit", "proclaimed"},
		newActor: func(w *world) actor {
			checker := newLockChecker(w.t, w.v)
			w.t.Cleanup(checker.watch(electionKeys))
			return &candidates{w: w, checker: checker}
		},
	})
}

// candidates campaign in one election.
type candidates struct {
	w       *world
	checker *lockChecker
	value   atomic.Int64 // values are numbers that grow
}

func (c *candidates) next() string { return strconv.FormatInt(c.value.Add(1), 10) }

func (c *candidates) start(p *nodetest.Process, i int, r *rand.Rand) {
	x := p.Recipes().Election("x", recipes.ElectionOptions{Priority: i % 2, Health: c.health(upTo(r, time.Second))})
	for range 2 - min(i, 1) { // the first has two, which share its session
		c.w.repeat(p, func(r *rand.Rand) { c.use(p, x, r) })
	}
	c.w.work.Go(func() { c.observe(p, x) })
}

// health returns a check that fails about a tenth of the time, at the given phase.
func (c *candidates) health(phase time.Duration) func(context.Context) error {
	return func(context.Context) error {
		if c.w.faultsEnded() || (time.Duration(time.Now().UnixNano())+phase)%(3*time.Second) > 300*time.Millisecond {
			return nil
		}
		c.w.count("unfit")
		return errors.New("unfit")
	}
}

// use campaigns for a while, through a randomly chosen API.
func (c *candidates) use(p *nodetest.Process, x *recipes.Election, r *rand.Rand) {
	ctx, cancel := context.WithTimeout(p.Context(), time.Second+upTo(r, 5*time.Second))
	defer cancel()
	switch r.IntN(6) {
	case 0: // somebody wants another leader
		if err := x.Transfer(ctx, c.randomOwner(r)); err == nil {
			c.w.count("gave way")
		} else if !errors.Is(err, recipes.ErrNoCandidate) {
			classifyAcquireError(c.w, p, err)
		}
	case 1, 2:
		l, err := x.Campaign(ctx, c.next())
		if err != nil {
			classifyAcquireError(c.w, p, err)
			return
		}
		c.lead(p, p.Context(), l, r)
		if r.IntN(2) == 0 {
			c.transfer(l, r)
		}
		release(c.w, l.Held, r)
	default:
		err := x.Run(ctx, c.next(), func(ctx context.Context, l *recipes.Leadership) error {
			c.lead(p, ctx, l, r)
			if r.IntN(3) == 0 {
				c.transfer(l, r)
			}
			time.Sleep(upTo(r, 300*time.Millisecond)) // its work takes a while to end
			c.checkClaimExists(l)
			return []error{nil, errors.New("some failure"), recipes.ErrStandDown}[r.IntN(3)]
		})
		if err != nil {
			classifyAcquireError(c.w, p, err)
		}
	}
}

func (c *candidates) randomOwner(r *rand.Rand) string {
	return []string{"", "p0", "p1", "p2"}[r.IntN(4)]
}

func (c *candidates) transfer(l *recipes.Leadership, r *rand.Rand) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond+upTo(r, 2*time.Second))
	defer cancel()
	l.Transfer(ctx, c.randomOwner(r)) // the next leader shows the outcome
}

// lead leads for a while, and proclaims.
func (c *candidates) lead(p *nodetest.Process, ctx context.Context, l *recipes.Leadership, r *rand.Rand) {
	c.w.count("acquired")
	c.checker.acquired("x", l.Held, false)
	c.checker.write("x", l.Held)
	if kvs := c.w.keys(l.Key()); len(kvs) > 0 && strings.Contains(kvs[0].value, `"heir"`) {
		c.w.count("heir led")
	}
	ctx = l.Context(ctx)
	for until := time.Now().Add(upTo(r, time.Second)); time.Now().Before(until); {
		if r.IntN(3) == 0 {
			pctx, cancel := context.WithTimeout(ctx, time.Millisecond+upTo(r, time.Second))
			if l.Proclaim(pctx, c.next()) == nil {
				c.w.count("proclaimed")
			}
			cancel()
		}
		c.checker.write("x", l.Held)
		select {
		case <-ctx.Done():
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// checkClaimExists checks that a valid leader's claim exists until its callback has returned, despite transfer
// requests.
func (c *candidates) checkClaimExists(l *recipes.Leadership) {
	kvs := c.w.keys(l.Key())
	c.checker.mu.Lock()
	forced := c.checker.revoked[lease(l.Key())]
	c.checker.mu.Unlock()
	if len(kvs) == 0 && l.Valid() && !forced {
		c.w.t.Errorf("%s has gone while its callback ran", l.Key())
	}
}

// observe checks that an observer never goes back to an earlier state.
func (c *candidates) observe(p *nodetest.Process, x *recipes.Election) {
	var fence, value int64
	ctx, cancel := context.WithDeadline(p.Context(), c.w.end)
	defer cancel()
	for l, err := range x.Observe(ctx) {
		if err != nil {
			classifyAcquireError(c.w, p, err)
			return
		}
		if l.Fence == 0 {
			continue
		}
		n, err := strconv.ParseInt(l.Value, 10, 64)
		if err != nil || l.Fence < fence || (l.Fence == fence && n < value) {
			c.w.t.Errorf("observed fence %d with value %q after fence %d with value %d", l.Fence, l.Value, fence, value)
		}
		fence, value = l.Fence, n
	}
}

func (c *candidates) victim(r *rand.Rand) string {
	h := c.checker.randomHolder(r)
	if h == nil {
		return ""
	}
	c.checker.markRevoked(h)
	return h.Key()
}

// afterFaults checks that somebody leads in bounded time.
func (c *candidates) afterFaults() {
	ctx, cancel := context.WithTimeout(c.w.t.Context(), 30*time.Second)
	defer cancel()
	l, err := c.w.v.Recipes().Election("x").Campaign(ctx, c.next())
	if err != nil {
		c.w.t.Fatalf("no progress after all faults are over: %v\nwait queue: %v", err, c.w.keys(electionKeys))
	}
	c.checker.acquired("x", l.Held, false)
	if err := l.Resign(c.w.t.Context()); err != nil {
		c.w.t.Errorf("resign without faults: %v", err)
	}
}

func (c *candidates) idle() {
	if left := c.w.keys(electionKeys); len(left) > 0 {
		c.w.t.Errorf("left in the wait queue by live processes: %v", left)
	}
}

func (c *candidates) mayRemain(string) bool { return false }
