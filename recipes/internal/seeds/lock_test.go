//go:build full

package seeds_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

const (
	lockNames = 2
	lockKeys  = allKeys + "lock/"
)

// TestLock checks the guarantees of locks over a thousand seeds. Fences strictly increase. Only readers are valid at
// the same time, and the holder is the head of the server's wait queue. A holder's context is cancelled before its key
// is deleted. After the faults every lock can be acquired, and all wait queues end up empty.
func TestLock(t *testing.T) {
	testenv.Long(t)
	runSeeds(t, plan{
		seeds:    1000,
		required: []string{"acquired", "shared", "all acquired", "lost", "unknown outcome", "locked", "broken"},
		newActor: func(w *world) actor {
			checker := newLockChecker(w.t, w.v)
			w.t.Cleanup(checker.watch(lockKeys))
			return &lockers{w: w, checker: checker}
		},
	})
}

// lockers are the users of two locks, of which the second is shared by readers.
type lockers struct {
	w       *world
	checker *lockChecker
}

func (l *lockers) start(p *nodetest.Process, i int, _ *rand.Rand) {
	for range 2 - min(i, 1) { // the first has two, which share its session
		l.w.repeat(p, func(r *rand.Rand) { l.use(p, r) })
	}
}

// use takes a lock once, through a randomly chosen API.
func (l *lockers) use(p *nodetest.Process, r *rand.Rand) {
	n := r.IntN(lockNames)
	name, m := lockName(n), p.Recipes().Mutex(lockName(n))
	ctx, cancel := context.WithTimeout(p.Context(), time.Second+upTo(r, 5*time.Second))
	defer cancel()
	holdFor := upTo(r, time.Second)
	if r.IntN(8) == 0 {
		holdFor *= 4 // longer than some TTLs
	}
	take, reads := m.Lock, n == 1 && r.IntN(3) > 0
	if reads {
		take = p.Recipes().RWMutex(name).RLock
	}
	switch r.IntN(12) {
	case 0, 1:
		take = m.TryLock
		if reads {
			take = p.Recipes().RWMutex(name).TryRLock
		}
	case 2, 3:
		err := m.Do(ctx, func(ctx context.Context, h *recipes.Held) error {
			l.hold(p, name, h, holdFor, false)
			return nil
		})
		classifyAcquireError(l.w, p, err)
		return
	case 4:
		l.useAll(ctx, p, r, holdFor)
		return
	case 5:
		if h := l.checker.randomHolder(r); h != nil && dir(h.Key()) == lockKeys+url.PathEscape(name)+"/" {
			l.checker.markForced(h.Key())
			if m.Break(ctx, h.Fence()) == nil {
				l.w.count("broken")
			}
		}
	}
	h, err := take(ctx)
	switch {
	case err == nil:
		l.hold(p, name, h, holdFor, reads)
		release(l.w, h, r)
	case errors.Is(err, recipes.ErrLocked):
		l.w.count("locked")
	default:
		classifyAcquireError(l.w, p, err)
	}
}

// useAll takes both locks at once.
func (l *lockers) useAll(ctx context.Context, p *nodetest.Process, r *rand.Rand, holdFor time.Duration) {
	all, err := p.Recipes().LockAll(ctx, []string{lockName(1), lockName(0)})
	if err != nil {
		classifyAcquireError(l.w, p, err)
		return
	}
	l.w.count("all acquired")
	for n := range lockNames {
		l.checker.acquired(lockName(n), all.Held(lockName(n)), false)
	}
	select {
	case <-all.Context(p.Context()).Done():
	case <-time.After(holdFor):
	}
	for n := range lockNames {
		l.checker.write(lockName(n), all.Held(lockName(n)))
		release(l.w, all.Held(lockName(n)), r)
	}
}

func lockName(n int) string { return fmt.Sprintf("lock/%d", n) }

// hold keeps h and writes to the protected resource, guarded only by Valid.
func (l *lockers) hold(p *nodetest.Process, name string, h *recipes.Held, holdFor time.Duration, reads bool) {
	l.w.count("acquired")
	if reads {
		l.w.count("shared")
	}
	l.checker.acquired(name, h, reads)
	ctx := h.Context(p.Context())
	for until := time.Now().Add(holdFor); time.Now().Before(until); {
		l.checker.write(name, h)
		select {
		case <-ctx.Done():
			l.checker.contextEnded(p, h)
			return
		case <-time.After(150 * time.Millisecond):
		}
	}
	l.checker.write(name, h)
}

func (l *lockers) victim(r *rand.Rand) string {
	h := l.checker.randomHolder(r)
	if h == nil {
		return ""
	}
	l.checker.markRevoked(h)
	return h.Key()
}

// afterFaults checks that every lock becomes available once TTLs and timeouts have passed.
func (l *lockers) afterFaults() {
	for i := range lockNames {
		name := lockName(i)
		ctx, cancel := context.WithTimeout(l.w.t.Context(), 30*time.Second)
		h, err := l.w.v.Recipes().Mutex(name).Lock(ctx)
		cancel()
		if err != nil {
			l.w.t.Fatalf("no progress after all faults are over: %v\nwait queue: %v", err, l.w.keys(lockKeys))
		}
		l.checker.acquired(name, h, false)
		l.checker.write(name, h)
		if err := h.Release(l.w.t.Context()); err != nil {
			l.w.t.Errorf("release without faults: %v", err)
		}
	}
}

// idle checks that abandoned claims are removed while their sessions are still alive.
func (l *lockers) idle() {
	if left := l.w.keys(lockKeys); len(left) > 0 {
		l.w.t.Errorf("left in the wait queue by live processes: %v", left)
	}
}

func (l *lockers) mayRemain(string) bool { return false }

// release releases what was acquired, within a timeout.
func release(w *world, h *recipes.Held, r *rand.Rand) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond+upTo(r, 2*time.Second))
	defer cancel()
	err := h.Release(ctx)
	if h.Valid() {
		w.t.Errorf("%s is valid after its release", h.Key())
	}
	switch {
	case err == nil:
		w.count("released")
	case errors.Is(err, recipes.ErrLost):
		w.count("lost")
	case errors.Is(err, recipes.ErrUnknownOutcome):
		w.count("unknown outcome")
	case !errors.Is(err, recipes.ErrClosed):
		w.t.Errorf("release: %v", err)
	}
}

func classifyAcquireError(w *world, p *nodetest.Process, err error) {
	switch {
	case err == nil:
		w.count("released")
	case errors.Is(err, recipes.ErrLost):
		w.count("lost")
	case errors.Is(err, recipes.ErrUnknownOutcome):
		w.count("unknown outcome")
	case errors.Is(err, recipes.ErrNoQuorum):
		w.count("no quorum")
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		w.count("gave up")
	case errors.Is(err, recipes.ErrClosed) && p.Crashed():
	case errors.Is(err, rpctypes.ErrNoSpace):
		w.count("refused")
	default:
		w.t.Errorf("acquire: %v", err)
	}
}

// TestSlowAnswers: a lease lives from when the server got its renewal, so a holder must not count from when it got the
// response. Every call and every response takes long here, and then none comes any more.
func TestSlowAnswers(t *testing.T) {
	testenv.Long(t)
	seeds := 200
	if slow {
		seeds /= 4
	}
	var gone int64
	nodetest.Virtual(t, seeds, func(t *testing.T, v *nodetest.VirtualNode) {
		checker := newLockChecker(t, v)
		defer checker.watch(lockKeys)()
		p := v.Process("p", recipes.Options{TTL: recipes.MinTTL})
		v.Faults(nodetest.Faults{Delay: 1, MaxDelay: 1500 * time.Millisecond})
		h, err := p.Recipes().Mutex("x").Lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		checker.acquired("x", h, false)
		v.Elapse(upTo(v.Rand(), 4*time.Second))
		p.LoseLeader(time.Minute)
		v.Elapse(5 * time.Second)
		if v.LeaseOf(h.Key()) != 0 {
			t.Error("the lease lives without renewals")
		}
		atomic.AddInt64(&gone, 1)
	})
	if gone == 0 && !t.Failed() {
		t.Error("inconclusive: no lease ended")
	}
}

// dir is the wait queue of a key.
func dir(key string) string { return key[:strings.LastIndexByte(key, '/')+1] }

// lease returns the lease of a key, whose last part is <lease-hex>.<n>.
func lease(key string) string {
	l, _, _ := strings.Cut(key[len(dir(key)):], ".")
	return l
}
