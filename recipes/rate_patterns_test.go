package recipes_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// A grantLog records when calls were granted, and to whom.
type grantLog struct {
	mu sync.Mutex
	at []time.Time
	by map[string]int
}

func (g *grantLog) add(who string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.by == nil {
		g.by = map[string]int{}
	}
	g.at = append(g.at, time.Now())
	g.by[who]++
}

// check requires at most limit grants in any window, and returns the number of all.
func (g *grantLog) check(t *testing.T, limit int, window time.Duration) int {
	t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	for i := limit; i < len(g.at); i++ {
		if d := g.at[i].Sub(g.at[i-limit]); d < window {
			t.Fatalf("%d grants within %v", limit+1, d)
		}
	}
	return len(g.at)
}

// callVendor makes a call of which all processes together make at most as many in a second as the semaphore has units.
func callVendor(ctx context.Context, vendor *recipes.Semaphore, call func(context.Context) error) error {
	held, err := vendor.Acquire(ctx, 1)
	if err != nil {
		return err
	}
	defer time.AfterFunc(time.Second, func() { held.Release(context.Background()) })
	if time.Until(held.Deadline()) < time.Second {
		return recipes.ErrLost // the unit could pass on too early
	}
	return call(held.Context(ctx))
}

func (g *grantLog) keepCalling(p *nodetest.Process, limit int) {
	for vendor := p.Recipes().Semaphore("vendor", limit); wait.Sleep(p.Context(), time.Millisecond); {
		_ = callVendor(p.Context(), vendor, func(context.Context) error { g.add(p.Name()); return nil })
	}
}

func TestRateBySemaphore(t *testing.T) {
	for _, limit := range []int{1, 10} {
		total := 0
		nodetest.Virtual(t, 5, func(t *testing.T, v *nodetest.VirtualNode) {
			var g grantLog
			v.Faults()
			for i := range 3 {
				go g.keepCalling(v.Process(fmt.Sprint(i)), limit)
			}
			for range 12 {
				v.Elapse(time.Duration(v.Rand().Int64N(int64(5 * time.Second))))
				switch p := v.Process(fmt.Sprint(v.Rand().IntN(3))); v.Rand().IntN(4) {
				case 0:
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					p.Recipes().Close(ctx)
					cancel()
					fallthrough
				case 1:
					p.Crash()
					go g.keepCalling(v.Process(p.Name()), limit)
				case 2:
					p.Pause()
					v.Elapse(1500 * time.Millisecond)
					p.Resume()
				case 3:
					v.LoseLeader(time.Second)
				}
			}
			v.Heal()
			v.Elapse(time.Minute)
			before := g.check(t, limit, time.Second)
			v.Elapse(10 * time.Second)
			if n := g.check(t, limit, time.Second) - before; n < 9*limit {
				t.Errorf("%d calls in 10 s after the faults", n)
			}
			total += g.check(t, limit, time.Second)
		})
		t.Log(total, "calls")
	}
}

// mayLogIn allows five attempts, and then none until the last one is 15 minutes old. A success deletes the row.
func mayLogIn(ctx context.Context, src recipes.Source, account string) (bool, error) {
	attempts := recipes.NewTable[int](src, "attempts")
	return recipes.TransactValue(ctx, src, func(tx *recipes.Tx) (bool, error) {
		n, _, err := attempts.Get(tx, account)
		if n < 5 {
			attempts.Put(tx, account, n+1, recipes.RowOptions{TTL: 15 * time.Minute})
		}
		return n < 5, err
	})
}

func TestRateByRow(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		var g grantLog
		for _, pause := range []time.Duration{14 * time.Minute, 3 * time.Minute, 0} {
			v.Faults()
			var all sync.WaitGroup
			for i := range 30 {
				p := v.Process(fmt.Sprint(i % 3))
				all.Go(func() {
					if ok, err := mayLogIn(p.Context(), p, "17"); ok && err == nil {
						g.add(p.Name())
					}
				})
			}
			all.Wait()
			v.Heal()
			v.Process("0").Crash()
			v.Elapse(pause)
		}
		if n := g.check(t, 5, 15*time.Minute); n != 10 {
			t.Errorf("%d attempts", n)
		}
	})
}

// Consumers stop gracefully and others start, as in a rolling deploy.
func TestPerSecondInARollingDeploy(t *testing.T) {
	for _, limit := range []int{2, 10} {
		nodetest.Virtual(t, 5, func(t *testing.T, v *nodetest.VirtualNode) {
			q := recipes.NewQueue[int](v, "q")
			if err := q.SetLimits(t.Context(), recipes.QueueLimits{PerSecond: float64(limit)}); err != nil {
				t.Fatal(err)
			}
			must(q.EnqueueAll(t.Context(), make([]int, 400)))
			var g grantLog
			var stops []context.CancelFunc
			start := func() {
				p := v.Process(fmt.Sprint(len(stops)))
				ctx, stop := context.WithCancel(p.Context())
				stops = append(stops, stop)
				go recipes.NewQueue[int](p, "q").Consume(ctx, 10, func(context.Context, *recipes.Delivery[int]) error { g.add(p.Name()); return nil })
				v.Elapse(time.Duration(v.Rand().Int64N(int64(2 * time.Second))))
			}
			for range 3 {
				start()
			}
			for i := range 6 {
				stops[i]()
				v.Elapse(time.Duration(v.Rand().Int64N(int64(2 * time.Second))))
				start()
			}
			v.Elapse(3 * time.Second)
			before := g.check(t, limit, time.Second)
			v.Elapse(5 * time.Second)
			if n := g.check(t, limit, time.Second) - before; n != 5*limit {
				t.Errorf("%d starts in 5 s", n)
			}
		})
	}
}
