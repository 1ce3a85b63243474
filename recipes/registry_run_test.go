package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// An assignmentLog records which process works on which key.
type assignmentLog struct {
	t     *testing.T
	mu    sync.Mutex
	now   map[string]string // who works on the key
	calls map[string]int
}

func newAssignmentLog(t *testing.T) *assignmentLog {
	return &assignmentLog{t: t, now: map[string]string{}, calls: map[string]int{}}
}

func (d *assignmentLog) begin(who, key string) (end func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if other := d.now[key]; other != "" {
		d.t.Errorf("%s begins with %q while %s works on it", who, key, other)
	}
	d.now[key] = who
	d.calls[key]++
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.now, key)
	}
}

// until waits for the wanted assignment.
func (d *assignmentLog) until(what string, ok func(now map[string]string) bool) {
	d.t.Helper()
	for range 600 {
		time.Sleep(100 * time.Millisecond)
		d.mu.Lock()
		good := ok(d.now)
		d.mu.Unlock()
		if good {
			return
		}
	}
	d.t.Fatalf("%s: after a minute, %v", what, d.now)
}

// As instances join, leave, are partitioned and stop slowly, no key ever has two owners, and each soon has a live one.
func TestRunAssigned(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		d := newAssignmentLog(t)
		keys := []string{"", "größe\n%2F", strings.Repeat("long", 200), strings.Repeat("long", 200) + "er"}
		for i := range 16 {
			keys = append(keys, fmt.Sprint("shard/", i))
		}
		var all sync.WaitGroup
		member := func(id string) (me *recipes.Registration, f *faults, stop func()) {
			c, f := w.process(recipes.Options{})
			me = must(c.Register(w.ctx, recipes.Instance{Service: "collectors", ID: id, Addr: recipes.NoAddr}))
			ctx, stop := context.WithCancel(w.ctx)
			all.Go(func() {
				err := me.RunAssigned(ctx, slices.Values(keys), func(ctx context.Context, key string, h *recipes.Held) error {
					end := d.begin(id, key)
					<-ctx.Done()
					if cause := context.Cause(ctx); !errors.Is(cause, recipes.ErrLost) {
						time.Sleep(300 * time.Millisecond) // to wind down
					}
					end()
					return ctx.Err()
				})
				if !errors.Is(err, context.Canceled) {
					t.Errorf("%s: %v", id, err)
				}
				d.mu.Lock()
				defer d.mu.Unlock()
				if slices.Contains(slices.Collect(maps.Values(d.now)), id) {
					t.Errorf("%s has returned, and works on: %v", id, d.now)
				}
			})
			return me, f, stop
		}
		shared := func(among ...string) func(map[string]string) bool {
			return func(now map[string]string) bool {
				who := slices.Compact(slices.Sorted(maps.Values(now)))
				return len(now) == len(keys) && slices.Equal(who, among)
			}
		}
		a, _, stopA := member("a")
		d.until("alone", shared("a"))
		_, cutB, stopB := member("b")
		d.until("two", shared("a", "b"))
		_, _, stopC := member("c")
		d.until("three", shared("a", "b", "c"))
		cutB.set(func(f *faults) { f.cut = true })
		d.until("one is cut off", shared("a", "c"))
		cutB.heal()
		d.until("it is back", shared("a", "b", "c"))
		a.SetServing(false)
		d.until("one does not serve", shared("b", "c"))
		a.SetServing(true)
		d.until("it does again", shared("a", "b", "c"))
		stopA()
		check(t, a.Close(w.ctx))
		d.until("one has left", shared("b", "c"))
		stopB()
		stopC()
		all.Wait()
	})
}

// The result of work decides whether and when it is called again. Work on a removed key is cancelled.
func TestRunAssignedRestartsWork(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		me := must(c.Register(w.ctx, recipes.Instance{Service: "collectors", Addr: recipes.NoAddr}))
		var mu sync.Mutex
		calls, keys := map[string][]time.Duration{}, []string{"done", "fails", "exits", "lost", "runs"}
		began := time.Now()
		var causes []string
		ended := make(chan error)
		go func() {
			ended <- me.RunAssigned(w.ctx, func(yield func(string) bool) {
				mu.Lock()
				defer mu.Unlock()
				slices.Values(keys)(yield)
			}, func(ctx context.Context, key string, h *recipes.Held) error {
				mu.Lock()
				calls[key] = append(calls[key], time.Since(began))
				n := len(calls[key])
				mu.Unlock()
				switch key {
				case "done":
					return nil
				case "fails":
					return errors.New("no luck")
				case "exits":
					runtime.Goexit()
				case "lost":
					if n == 1 {
						check(t, w.any.Mutex("collectors/lost").Break(w.ctx, h.Fence()))
					}
				}
				<-ctx.Done()
				mu.Lock()
				defer mu.Unlock()
				causes = append(causes, key+": "+context.Cause(ctx).Error())
				return nil
			})
		}()
		time.Sleep(5 * time.Minute)
		mu.Lock()
		keys = keys[:4]
		for key, want := range map[string][2]int{"done": {1, 1}, "fails": {12, 25}, "exits": {12, 25}, "lost": {2, 2}, "runs": {1, 1}} {
			if n := len(calls[key]); n < want[0] || n > want[1] {
				t.Errorf("%s: called %d times, at %v", key, n, calls[key])
			}
		}
		mu.Unlock()
		time.Sleep(2 * time.Second)
		mu.Lock()
		if len(causes) != 2 || !strings.Contains(causes[1], `runs: "runs" is no longer assigned to service "collectors"`) {
			t.Errorf("ended: %q", causes)
		}
		keys = append(keys, "runs")
		mu.Unlock()
		time.Sleep(2 * time.Second)
		mu.Lock()
		if n := len(calls["runs"]); n != 2 {
			t.Errorf("a key that came back was begun %d times", n)
		}
		mu.Unlock()
		check(t, me.Close(w.ctx))
		if err := <-ended; !errors.Is(err, recipes.ErrClosed) || !strings.Contains(err.Error(), "register it again") {
			t.Errorf("the registration was closed: %v", err)
		}
		synctest.Wait()
		if ks := keysUnder(t, w.m.Client(), "/quorate/v1/lock/"); len(ks) != 0 {
			t.Errorf("left behind: %v", ks)
		}
	})
}

// Closing the client ends the work and waits for it; afterwards nothing begins.
func TestRunAssignedClosed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		me := must(c.Register(w.ctx, recipes.Instance{Service: "collectors", Addr: recipes.NoAddr}))
		var handlerCtx atomic.Bool
		ended := make(chan error, 1)
		run := func() {
			ended <- me.RunAssigned(w.ctx, slices.Values([]string{"a"}), func(ctx context.Context, _ string, _ *recipes.Held) error {
				handlerCtx.Store(true)
				<-ctx.Done()
				time.Sleep(time.Second)
				handlerCtx.Store(false)
				return nil
			})
		}
		go run()
		time.Sleep(time.Second)
		if !handlerCtx.Load() {
			t.Error("the work is not running")
		}
		check(t, c.Close(w.ctx))
		if err := <-ended; handlerCtx.Load() || !errors.Is(err, recipes.ErrClosed) {
			t.Errorf("after Close: working %v, %v", handlerCtx.Load(), err)
		}
		run()
		if !errors.Is(<-ended, recipes.ErrClosed) || handlerCtx.Load() {
			t.Error("it began after Close")
		}
	})
}

// A panic in keys propagates to the caller, and leaves nothing running.
func TestRunAssignedKeysPanic(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		me := must(c.Register(w.ctx, recipes.Instance{Service: "collectors", Addr: recipes.NoAddr}))
		var handlerCtx atomic.Bool
		keysCalls := 0
		defer func() {
			if why := recover(); why != "no more keys" || handlerCtx.Load() {
				t.Errorf("recovered %v, working %v", why, handlerCtx.Load())
			}
		}()
		me.RunAssigned(w.ctx, func(yield func(string) bool) {
			keysCalls++
			if keysCalls > 3 {
				panic("no more keys")
			}
			yield("a")
		}, func(ctx context.Context, _ string, _ *recipes.Held) error {
			handlerCtx.Store(true)
			<-ctx.Done()
			handlerCtx.Store(false)
			return nil
		})
	})
}

// Under crashes and all faults no key has two owners, and afterwards each has a live one.
func TestRunAssignedThroughFaults(t *testing.T) {
	keys := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
	nodetest.Virtual(t, testenv.Cases(12), func(t *testing.T, v *nodetest.VirtualNode) {
		d := newAssignmentLog(t)
		var all sync.WaitGroup
		healed := make(chan struct{})
		start := func(name string) {
			p, r := v.Process(name), v.Rand().Int64()
			all.Go(func() {
				me, err := p.Recipes().Register(p.Context(), recipes.Instance{Service: "collectors", ID: name, Addr: recipes.NoAddr})
				if err != nil {
					return // it died
				}
				me.RunAssigned(p.Context(), slices.Values(keys), func(ctx context.Context, key string, h *recipes.Held) error {
					defer d.begin(name, key)()
					fails := time.NewTimer(time.Duration(r % int64(time.Minute)))
					defer fails.Stop()
					select {
					case <-fails.C:
						return errors.New("no luck")
					case <-healed:
						<-ctx.Done()
					case <-ctx.Done():
					}
					return nil
				})
			})
		}
		names := []string{"x", "y", "z"}
		for _, name := range names {
			start(name)
		}
		v.Faults()
		for range 8 {
			time.Sleep(time.Duration(v.Rand().Int64N(int64(20 * time.Second))))
			name := names[v.Rand().IntN(3)]
			v.Process(name).Crash()
			start(name)
		}
		v.Heal()
		close(healed)
		d.until("after the faults", func(now map[string]string) bool { return len(now) == len(keys) })
		for _, name := range names {
			v.Process(name).Crash()
		}
		all.Wait()
	})
}

// The keys are read once a second and on membership changes, but not on metadata updates, which may be very frequent.
func TestRunAssignedThrottlesKeyPolls(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		me := must(c.Register(w.ctx, recipes.Instance{Service: "collectors", ID: "a", Addr: recipes.NoAddr}))
		ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
		defer cancel()
		var b sync.WaitGroup
		b.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				w.m.Client().Put(ctx, "/quorate/v1/svc/collectors/ff.1", fmt.Sprintf(`{"addr":"-","id":"b","metadata":{"done":"%d"},"v":1,"weight":1}`, i))
				time.Sleep(10 * time.Millisecond)
			}
		})
		keysCalls := 0
		me.RunAssigned(ctx, func(func(string) bool) { keysCalls++ }, nil)
		b.Wait()
		if keysCalls < 10 || keysCalls > 15 {
			t.Errorf("asked for the keys %d times in ten seconds", keysCalls)
		}
	})
}
