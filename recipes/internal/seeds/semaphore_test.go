//go:build full

package seeds_test

import (
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

const (
	semKeys  = allKeys + "sem/"
	semLimit = 4 // until somebody sets another
)

// TestSemaphore checks the guarantees of semaphores over a thousand seeds. The total held weight never exceeds the
// highest limit since the latest holder's request. No waiter starves, and no keys are leaked.
func TestSemaphore(t *testing.T) {
	testenv.Long(t)
	runSeeds(t, plan{
		seeds:         1000,
		faultDuration: 3 * time.Second,
		required:      []string{"acquired", "lost", "unknown outcome", "locked", "limit set", "too heavy", "shared"},
		newActor: func(w *world) actor {
			s := &semaphoreUsers{w: w, limits: []limitAt{{time.Now(), semLimit}}, revoked: map[string]bool{}}
			w.t.Cleanup(s.watch())
			return s
		},
	})
}

// semaphoreUsers use one semaphore, and check its grants.
type semaphoreUsers struct {
	w *world

	mu      sync.Mutex
	limits  []limitAt // in order
	shares  []share
	revoked map[string]bool // leases that were revoked externally
}

// A limitAt is a limit and the time when it took effect.
type limitAt struct {
	from time.Time
	n    int
}

type share struct {
	h      *recipes.Held
	weight int
}

// watch sees each limit at the instant it is set.
func (s *semaphoreUsers) watch() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	ch := s.w.v.Server().Watch(ctx, semKeys+"x/limit")
	done.Go(func() {
		for r := range ch {
			for _, e := range r.Events {
				var v struct{ Limit int }
				if e.Type != mvccpb.Event_PUT || json.Unmarshal(e.Kv.Value, &v) != nil {
					s.w.t.Errorf("the limit's key: %v", e)
				}
				s.mu.Lock()
				s.limits = append(s.limits, limitAt{time.Now(), v.Limit})
				s.mu.Unlock()
			}
		}
	})
	return func() {
		cancel()
		done.Wait()
	}
}

func (s *semaphoreUsers) start(p *nodetest.Process, i int, _ *rand.Rand) {
	for range 2 {
		s.w.repeat(p, func(r *rand.Rand) { s.use(p, r) })
	}
	if i == 0 {
		s.w.repeat(p, func(r *rand.Rand) { s.set(p, r) })
	}
}

func (s *semaphoreUsers) use(p *nodetest.Process, r *rand.Rand) {
	x := p.Recipes().Semaphore("x", semLimit)
	ctx, cancel := context.WithTimeout(p.Context(), time.Second+upTo(r, 5*time.Second))
	defer cancel()
	take := x.Acquire
	if r.IntN(4) == 0 {
		take = x.TryAcquire
	}
	weight, began := 1+r.IntN(3), time.Now()
	h, err := take(ctx, weight)
	switch {
	case err == nil:
		s.acquired(h, weight, began)
		select {
		case <-h.Context(p.Context()).Done():
		case <-time.After(upTo(r, time.Second)):
		}
		release(s.w, h, r)
	case errors.Is(err, recipes.ErrLocked):
		s.w.count("locked")
	case errors.Is(err, recipes.ErrWeight):
		s.w.count("too heavy")
	default:
		classifyAcquireError(s.w, p, err)
	}
}

func (s *semaphoreUsers) set(p *nodetest.Process, r *rand.Rand) {
	ctx, cancel := context.WithTimeout(p.Context(), upTo(r, time.Second))
	defer cancel()
	n := 1 + r.IntN(6)
	if n == 1 && r.IntN(2) == 0 {
		n = 0
	}
	err := p.Recipes().Semaphore("x", semLimit).SetLimit(ctx, n)
	if err == nil {
		s.w.count("limit set")
	} else if !p.Crashed() {
		classifyAcquireError(s.w, p, err)
	}
	time.Sleep(upTo(r, time.Second))
}

// acquired checks the held weights against the limits since h was requested.
func (s *semaphoreUsers) acquired(h *recipes.Held, weight int, began time.Time) {
	s.w.count("acquired")
	s.mu.Lock()
	s.shares = append(s.shares, share{h, weight})
	s.mu.Unlock()
	time.Sleep(time.Nanosecond) // let the watch see a limit that was set at this instant
	s.mu.Lock()
	defer s.mu.Unlock()
	if !h.Valid() || s.revoked[lease(h.Key())] {
		return
	}
	used, holders := 0, 0
	for _, o := range s.shares {
		if o.h.Valid() && !s.revoked[lease(o.h.Key())] {
			used += o.weight
			holders++
		}
	}
	allowed := 0
	for i, l := range s.limits {
		if i+1 == len(s.limits) || !s.limits[i+1].from.Before(began) {
			allowed = max(allowed, l.n)
		}
	}
	if used > allowed {
		s.w.t.Errorf("%d are held by %d, and the limit was at most %d since %s was asked for", used, holders, allowed, h.Key())
	}
	if holders > 1 {
		s.w.count("shared")
	}
}

func (s *semaphoreUsers) victim(r *rand.Rand) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range r.Perm(len(s.shares)) {
		if h := s.shares[i].h; h.Valid() {
			s.revoked[lease(h.Key())] = true
			return h.Key()
		}
	}
	return ""
}

// afterFaults checks that the full limit can be acquired once it stops changing.
func (s *semaphoreUsers) afterFaults() {
	s.w.work.Wait()
	ctx, cancel := context.WithTimeout(s.w.t.Context(), 40*time.Second)
	defer cancel()
	x := s.w.v.Recipes().Semaphore("x", semLimit)
	if err := x.SetLimit(ctx, semLimit); err != nil {
		s.w.t.Fatal(err)
	}
	began := time.Now()
	h, err := x.Acquire(ctx, semLimit)
	if err != nil {
		s.w.t.Fatalf("no progress after all faults are over: %v\nwait queue: %v", err, s.w.keys(semKeys))
	}
	s.acquired(h, semLimit, began)
	if err := h.Release(ctx); err != nil {
		s.w.t.Errorf("release without faults: %v", err)
	}
}

func (s *semaphoreUsers) idle() {
	for _, kv := range s.w.keys(semKeys) {
		if !s.mayRemain(kv.key) {
			s.w.t.Errorf("left in the wait queue by live processes: %v", kv)
		}
	}
}

// mayRemain allows the stored limit, which outlives its users.
func (s *semaphoreUsers) mayRemain(key string) bool { return strings.HasSuffix(key, "/limit") }
