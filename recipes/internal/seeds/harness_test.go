//go:build full

package seeds_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // thousands of servers come and go
	testenv.Main(m)
}

const allKeys = "/quorate/v1/"

// A plan describes the test of one recipe.
type plan struct {
	seeds         int           // in a full run; a 25th under the race detector
	faultDuration time.Duration // 3 s if zero

	// required names the events, counted by world.count, that must occur minOccurrences times for the run to be valid.
	// The threshold scales with the seeds. Request faults, "crash", "pause", "expired" and "no space" are always
	// required.
	required []string

	// newActor creates the workload for one seed.
	newActor func(w *world) actor
}

// An actor is one recipe's workload for one seed. Its methods are called by one goroutine.
type actor interface {
	// start starts the workload of process i, initially and after each crash. It returns immediately; the work runs
	// under world.repeat until the faults end.
	start(p *nodetest.Process, i int, r *rand.Rand)
	// victim returns a key whose lease is to be revoked externally, or "".
	victim(r *rand.Rand) string
	// afterFaults checks for progress in bounded time once the faults have ended. The workload may still be finishing.
	afterFaults()
	// idle checks for leaks some seconds after the workload has finished, with the processes still alive.
	idle()
	// mayRemain reports whether key may exist after all processes have closed.
	mayRemain(key string) bool
}

// A world is one seed's processes and their faults.
type world struct {
	t    *testing.T
	v    *nodetest.VirtualNode
	plan plan
	end  time.Time // when the faults end

	work sync.WaitGroup

	mu    sync.Mutex
	calls uint64
	n     map[string]int
}

const processes = 3

// runSeeds runs the plan over its seeds, and checks its coverage.
func runSeeds(t *testing.T, p plan) {
	if p.faultDuration == 0 {
		p.faultDuration = 3 * time.Second
	}
	enough := minOccurrences
	if slow {
		p.seeds = max(p.seeds/25, 1)
	} else {
		p.seeds, enough = testenv.Cases(p.seeds), testenv.Cases(minOccurrences)
	}
	p.required = append([]string{"crash", "pause", "expired", "no space"}, p.required...)
	total := newTally()
	began := time.Now()
	nodetest.Virtual(t, p.seeds, func(t *testing.T, v *nodetest.VirtualNode) {
		w := &world{t: t, v: v, plan: p, end: time.Now().Add(p.faultDuration), n: map[string]int{}}
		w.run(p.newActor(w))
		total.add(w.n, v.Observed())
	})
	t.Logf("%v: %v", time.Since(began).Round(time.Millisecond), total)
	if os.Getenv(nodetest.SeedVariable) != "" || t.Failed() || slow {
		return
	}
	for _, why := range total.coverageGaps(p.required, enough) {
		t.Error("inconclusive: " + why)
	}
}

func (w *world) run(a actor) {
	w.v.Faults()
	for i := range processes {
		w.start(a, i)
	}
	w.injectFaults(a)
	w.v.Heal()
	a.afterFaults()
	w.work.Wait()
	w.v.Elapse(6 * time.Second)
	a.idle()
	w.close(a)
}

// start starts process i, or starts it again.
func (w *world) start(a actor, i int) {
	p := w.v.Process(fmt.Sprintf("p%d", i), recipes.Options{TTL: time.Duration(2+i) * time.Second})
	a.start(p, i, w.rand())
}

// rand returns a new random source for one goroutine.
func (w *world) rand() *rand.Rand {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.calls++
	return rand.New(rand.NewPCG(uint64(w.v.Seed()), w.calls))
}

// repeat calls f with pauses, until the process exits or the faults end.
func (w *world) repeat(p *nodetest.Process, f func(r *rand.Rand)) {
	r := w.rand()
	w.work.Go(func() {
		for p.Context().Err() == nil && !w.faultsEnded() {
			f(r)
			time.Sleep(upTo(r, 200*time.Millisecond))
		}
	})
}

func (w *world) faultsEnded() bool { return !time.Now().Before(w.end) }

func (w *world) count(what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.n[what]++
}

// injectFaults injects process and lease faults, in addition to the request faults.
func (w *world) injectFaults(a actor) {
	r := w.v.Rand()
	var down []int
	for {
		time.Sleep(100*time.Millisecond + upTo(r, 900*time.Millisecond))
		if w.faultsEnded() {
			break
		}
		i := r.IntN(processes)
		p := w.v.Process(fmt.Sprintf("p%d", i))
		switch r.IntN(8) {
		case 0:
			w.count("crash")
			p.Crash()
			down = append(down, i)
		case 1, 2:
			w.count("pause")
			p.Pause()
			d := upTo(r, 4*time.Second)
			w.work.Go(func() {
				time.Sleep(d)
				p.Resume()
			})
		case 3, 4:
			if key := a.victim(r); key != "" {
				if w.v.ExpireLease(w.v.LeaseOf(key)) {
					w.count("expired")
				}
			}
		case 5:
			w.v.LoseLeader(upTo(r, 2*time.Second))
		case 6:
			w.v.Compact()
		case 7:
			w.count("no space")
			w.v.NoSpace(upTo(r, 2*time.Second))
		}
		for _, i := range down {
			w.start(a, i)
		}
		down = nil
	}
}

// close shuts all processes down gracefully, and checks that they leave no keys.
func (w *world) close(a actor) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	clients := []*recipes.Client{w.v.Recipes()}
	for i := range processes {
		clients = append(clients, w.v.Process(fmt.Sprintf("p%d", i)).Recipes())
	}
	for _, c := range clients {
		if err := c.Close(ctx); err != nil {
			w.t.Errorf("close: %v", err)
		}
	}
	w.v.Elapse(time.Second)
	for _, kv := range w.keys(allKeys) {
		if !a.mayRemain(string(kv.key)) {
			w.t.Errorf("left by closed processes: %v", kv)
		}
	}
}

// A storedKey is a key on the server.
type storedKey struct {
	key   string
	value string
	rev   int64 // create revision
	lease int64
}

func (k storedKey) String() string {
	return fmt.Sprintf("%s@%d on lease %x", strings.TrimPrefix(k.key, allKeys), k.rev, k.lease)
}

// keys are those under prefix, as the server has them.
func (w *world) keys(prefix string) (ks []storedKey) {
	r, err := w.v.Server().Get(context.Background(), prefix, clientv3.WithPrefix())
	if err != nil {
		w.t.Fatal(err)
	}
	for _, kv := range r.Kvs {
		ks = append(ks, storedKey{string(kv.Key), string(kv.Value), kv.CreateRevision, kv.Lease})
	}
	return ks
}

func upTo(r *rand.Rand, d time.Duration) time.Duration { return time.Duration(r.Int64N(int64(d))) }
