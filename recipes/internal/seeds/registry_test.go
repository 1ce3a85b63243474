//go:build full

package seeds_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// TestRegistry checks the guarantees of the registry over a thousand seeds. After the faults, every live instance is
// registered as last declared. Closed instances and old payloads never reappear. A dead process is gone within its TTL
// plus a second. A cache always equals the service at its revision, which never decreases, and all caches converge.
func TestRegistry(t *testing.T) {
	testenv.Long(t)
	runSeeds(t, plan{
		seeds:         1000,
		faultDuration: 3 * time.Second,
		required:      []string{"registered", "updated", "closed", "unknown outcome", "moved", "stale"},
		newActor: func(w *world) actor {
			r := &registrants{w: w, checker: newRegistryChecker(w)}
			r.ctx, r.cancel = context.WithCancel(context.Background())
			w.t.Cleanup(func() { r.cancel(); r.readers.Wait() })
			r.read("self", w.v.Recipes())
			return r
		},
	})
}

// registrants are processes that register at one service, and read it.
type registrants struct {
	w       *world
	checker *registryChecker

	ctx     context.Context // of the readers
	cancel  context.CancelFunc
	readers sync.WaitGroup

	mu   sync.Mutex
	regs []*registrant
	n    int
}

type registrant struct {
	p    *nodetest.Process
	r    *recipes.Registration
	id   string
	turn int
	done bool // Close was called
}

func (a *registrants) start(p *nodetest.Process, i int, r *rand.Rand) {
	a.mu.Lock()
	a.n++
	name := fmt.Sprintf("%s.%d", p.Name(), a.n)
	a.mu.Unlock()
	a.read(name, p.Recipes())
	for range 2 - min(i, 1) { // the first has two, which share its session
		mine := &registrant{p: p}
		a.w.repeat(p, func(r *rand.Rand) { a.step(mine, r) })
	}
}

// read follows the service in one process.
func (a *registrants) read(who string, c *recipes.Client) {
	a.readers.Go(func() {
		for list, fresh := range c.Service("mail").Watch(a.ctx) {
			a.checker.observe(who, list, fresh)
			if fresh.Err != nil {
				a.w.count("stale")
			}
		}
	})
}

// step does one thing with a registration.
func (a *registrants) step(m *registrant, r *rand.Rand) {
	ctx, cancel := context.WithTimeout(m.p.Context(), time.Millisecond+upTo(r, 4*time.Second))
	defer cancel()
	time.Sleep(upTo(r, 150*time.Millisecond))
	switch n := r.IntN(8); {
	case m.r == nil || m.done:
		a.register(ctx, m, r)
	case n == 0:
		a.close(ctx, m)
	case n < 3:
		m.r.SetServing(n == 1)
	default:
		m.turn++
		err := m.r.Update(ctx, func(in *recipes.Instance) {
			in.Weight = 1 + r.IntN(9)
			in.Metadata = map[string]string{"turn": fmt.Sprint(m.turn)}
		})
		a.countResult("updated", m, err)
	}
}

func (a *registrants) register(ctx context.Context, m *registrant, r *rand.Rand) {
	a.mu.Lock()
	a.n++
	*m = registrant{p: m.p, id: fmt.Sprintf("%s/%d", m.p.Name(), a.n)}
	a.mu.Unlock()
	reg, err := m.p.Recipes().Register(ctx, recipes.Instance{Service: "mail", ID: m.id, Addr: "10.0.0.1:25"}, recipes.RegisterOptions{NoWait: r.IntN(3) == 0})
	a.countResult("registered", m, err)
	if err != nil {
		return
	}
	a.checker.registered(m.id, true)
	m.r = reg
	a.mu.Lock()
	defer a.mu.Unlock()
	a.regs = append(a.regs, m.copy())
}

func (a *registrants) close(ctx context.Context, m *registrant) {
	m.done = true
	a.checker.registered(m.id, false)
	err := m.r.Close(ctx)
	if err == nil {
		a.checker.checkClosed(m.id)
	}
	a.countResult("closed", m, err)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.regs = slices.DeleteFunc(a.regs, func(o *registrant) bool { return o.id == m.id })
}

func (m *registrant) copy() *registrant { c := *m; return &c }

// countResult counts what came of a call.
func (a *registrants) countResult(what string, m *registrant, err error) {
	switch {
	case err == nil:
		a.w.count(what)
	case errors.Is(err, recipes.ErrUnknownOutcome):
		a.w.count("unknown outcome")
	case errors.Is(err, recipes.ErrNoQuorum):
		a.w.count("no quorum")
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		a.w.count("gave up")
	case errors.Is(err, recipes.ErrClosed) && m.p.Crashed():
	case errors.Is(err, rpctypes.ErrNoSpace):
		a.w.count("refused")
	default:
		a.w.t.Errorf("%s: %v", what, err)
	}
}

func (a *registrants) victim(r *rand.Rand) string {
	ks := a.w.keys(mailKeys)
	if len(ks) == 0 {
		return ""
	}
	return ks[r.IntN(len(ks))].key
}

// afterFaults checks that every live instance is registered as last declared.
func (a *registrants) afterFaults() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	a.mu.Lock()
	regs := slices.Clone(a.regs)
	a.mu.Unlock()
	for _, m := range regs {
		if m.p.Crashed() {
			continue
		}
		if err := m.r.Wait(ctx); err != nil && !errors.Is(err, recipes.ErrClosed) {
			a.w.t.Errorf("not registered after all faults are over: %v", err)
		}
	}
}

// idle checks that every cache lists exactly the live instances, and that all earlier observations were correct.
func (a *registrants) idle() {
	a.w.v.Elapse(3 * time.Second) // the last request of a crashed process came up to 3 s late
	var want []recipes.Instance
	for _, m := range a.regs {
		if !m.p.Crashed() {
			want = append(want, m.r.Instance())
		}
	}
	clients := []*recipes.Client{a.w.v.Recipes()}
	for i := range processes {
		clients = append(clients, a.w.v.Process(fmt.Sprintf("p%d", i)).Recipes())
	}
	for _, c := range clients {
		if list, fresh := c.Service("mail").List(); sorted(list) != sorted(want) || fresh.Err != nil {
			a.w.t.Errorf("final state of a cache (%+v):\n%s\nwant:\n%s", fresh, sorted(list), sorted(want))
		}
	}
	for range a.checker.end() {
		a.w.count("moved")
	}
	a.cancel()
	a.readers.Wait()
	a.checker.checkObservations()
}

func (a *registrants) mayRemain(string) bool { return false }
