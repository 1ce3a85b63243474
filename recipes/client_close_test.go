package recipes_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/recipes"
)

func TestCloseWhileHoldingAndWaiting(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{TTL: ttl})
		other, _ := w.process(recipes.Options{TTL: ttl})
		h := must(c.Mutex("a").Lock(w.ctx))
		hctx := h.Context(w.ctx)
		foreign := must(other.Mutex("b").Lock(w.ctx))
		waited := make(chan error)
		for _, name := range []string{"a", "b"} {
			go func() {
				_, err := c.Mutex(name).Lock(w.ctx)
				waited <- err
			}()
		}
		time.Sleep(time.Second)
		start := time.Now()
		waitersDone := make(chan struct{})
		go func() {
			defer close(waitersDone)
			for range 2 {
				if err := <-waited; !errors.Is(err, recipes.ErrClosed) {
					t.Error(err)
				}
			}
		}()
		if err := c.Close(w.ctx); err != nil {
			t.Fatal(err)
		}
		<-waitersDone
		if d := time.Since(start); d > 100*time.Millisecond {
			t.Errorf("Close took %v", d)
		}
		synctest.Wait()
		if h.Valid() || !errors.Is(h.Err(), recipes.ErrClosed) || !errors.Is(context.Cause(hctx), recipes.ErrClosed) {
			t.Errorf("valid %v, err %v, cause %v", h.Valid(), h.Err(), context.Cause(hctx))
		}
		if a, b := w.keys("a"), w.keys("b"); len(a) != 0 || len(b) != 1 || b[0] != foreign.Key() {
			t.Errorf("wait queue: %v, %v", a, b)
		}
		if _, err := c.Mutex("a").Lock(w.ctx); !errors.Is(err, recipes.ErrClosed) {
			t.Error(err)
		}
		if err := h.Release(w.ctx); !errors.Is(err, recipes.ErrClosed) {
			t.Error(err)
		}
		if err := c.Close(w.ctx); err != nil {
			t.Error("second Close:", err)
		}
	})
}

// Close waits for a callback, and revokes its lease only then.
func TestCloseWaitsForCallbacks(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{TTL: ttl})
		inside := make(chan string)
		result := make(chan error)
		go func() {
			result <- c.Mutex("a").Do(w.ctx, func(ctx context.Context, h *recipes.Held) error {
				inside <- h.Key()
				<-ctx.Done() // cancelled immediately
				time.Sleep(15 * time.Second)
				if !slices.Contains(w.keys("a"), h.Key()) {
					t.Error("the claim was deleted while its callback ran")
				}
				return nil
			})
		}()
		<-inside
		start := time.Now()
		closed := make(chan error)
		go func() { closed <- c.Close(w.ctx) }()
		if err := <-result; !errors.Is(err, recipes.ErrClosed) {
			t.Error(err)
		}
		if err := <-closed; err != nil {
			t.Error(err)
		}
		if d := time.Since(start).Round(time.Millisecond); d != 15*time.Second {
			t.Errorf("Close took %v", d)
		}
		if ks := w.keys("a"); len(ks) != 0 {
			t.Errorf("left behind: %v", ks)
		}
	})
}

// A hung callback keeps its lease until it expires. All other claims are released, even those on the same lease.
func TestCloseKeepsLeaseOfHungCallback(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{TTL: ttl})
		holder, _ := w.process(recipes.Options{TTL: time.Minute})
		must(holder.Mutex("b").Lock(w.ctx))
		inside := make(chan string)
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() {
			err := c.Mutex("a").Do(w.ctx, func(context.Context, *recipes.Held) error {
				inside <- ""
				time.Sleep(time.Minute)
				return nil
			})
			if !errors.Is(err, recipes.ErrClosed) {
				t.Error(err)
			}
		})
		<-inside
		must(c.Mutex("same lease").Lock(w.ctx))
		must(c.Mutex("other lease", recipes.LockOptions{TTL: 20 * time.Second}).Lock(w.ctx))
		wg.Go(func() { c.Mutex("b").Lock(w.ctx) })
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
		defer cancel()
		if err := c.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Close: %v", err)
		}
		if ks := w.keys("a"); len(ks) != 1 {
			t.Errorf("revoked a lease whose callback runs: %v", ks)
		}
		if a, b, c := w.keys("same%20lease"), w.keys("other%20lease"), w.keys("b"); len(a)+len(b) != 0 || len(c) != 1 {
			t.Errorf("left behind: %v %v %v", a, b, c)
		}
		time.Sleep(12 * time.Second)
		if ks := w.keys("a"); len(ks) != 0 {
			t.Errorf("still there: %v", ks)
		}
	})
}

func TestCloseWithoutQuorum(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: ttl})
		h := must(c.Mutex("a").Lock(w.ctx))
		go c.Mutex("a").Lock(w.ctx)
		time.Sleep(time.Second)
		f.set(func(f *faults) { f.cut = true })
		start := time.Now()
		if err := c.Close(w.ctx); err != nil {
			t.Error(err)
		}
		if d := time.Since(start); d > 2*time.Second {
			t.Errorf("Close took %v", d)
		}
		if h.Valid() {
			t.Error("valid after Close")
		}
	})
}

// A killed process's locks are free as soon as its successor revokes the recorded leases. A lease is recorded before
// any key is attached to it.
func TestRememberAndRevoke(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var mu sync.Mutex
		var leases []int64
		early := true
		c, f := w.process(recipes.Options{TTL: time.Minute, Remember: func(ids []int64) {
			mu.Lock()
			defer mu.Unlock()
			leases = slices.Clone(ids)
			early = early && len(keysUnder(t, w.m.Client(), "/quorate/v1/")) <= 1
		}})
		must(c.Mutex("a").Lock(w.ctx))
		must(c.Mutex("b", recipes.LockOptions{TTL: 30 * time.Second}).Lock(w.ctx))
		if len(leases) != 2 || !early {
			t.Fatalf("leases %v, before their keys: %v", leases, early)
		}
		f.set(func(f *faults) { f.cut = true }) // killed
		next, _ := w.process(recipes.Options{TTL: time.Minute})
		if err := recipes.RevokeLeases(w.ctx, next.Etcd(), append(leases, 4711)); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		must(next.Mutex("a").TryLock(w.ctx))
		must(next.Mutex("b").TryLock(w.ctx))
		if d := time.Since(start); d > 100*time.Millisecond {
			t.Errorf("free after %v", d)
		}
		f.heal()
		if err := c.Close(w.ctx); err != nil {
			t.Fatal(err)
		}
		mu.Lock()
		if len(leases) != 0 {
			t.Errorf("still remembered after Close: %v", leases)
		}
		mu.Unlock()
	})
}

// The next node of a process revokes what the last one left (Options.Remember), but
// not the lease of a callback that still runs.
func TestCloseUntracksLeaseOfHungCallback(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var left []int64
		c, _ := w.process(recipes.Options{TTL: time.Minute, Remember: func(ids []int64) { left = ids }})
		inside, end := make(chan string), make(chan struct{})
		defer close(end)
		go c.Mutex("a").Do(w.ctx, func(_ context.Context, h *recipes.Held) error {
			inside <- h.Key()
			<-end
			return nil
		})
		key := <-inside
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		if err := c.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		check(t, recipes.RevokeLeases(w.ctx, w.m.Client(), left))
		if !slices.Contains(w.keys("a"), key) {
			t.Error("the lock is free while its callback runs")
		}
	})
}

// A deadline may have been passed to something that outlives the process. So neither a restart nor Close revokes the
// lease early.
func TestDeadlineOutlastsTheProcess(t *testing.T) {
	const ttl = time.Minute
	for _, end := range []struct {
		name string
		by   func(w *world, c *recipes.Client, f *faults, left []int64)
	}{
		{"killed and started again", func(w *world, _ *recipes.Client, f *faults, left []int64) {
			f.set(func(f *faults) { f.cut = true })
			check(w.t, recipes.RevokeLeases(w.ctx, w.m.Client(), left))
		}},
		{"closed", func(w *world, c *recipes.Client, _ *faults, _ []int64) { check(w.t, c.Close(w.ctx)) }},
		{"closed, then started again", func(w *world, c *recipes.Client, _ *faults, left []int64) {
			check(w.t, c.Close(w.ctx))
			check(w.t, recipes.RevokeLeases(w.ctx, w.m.Client(), left))
		}},
	} {
		t.Run(end.name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				var mu sync.Mutex
				var left []int64
				c, f := w.process(recipes.Options{TTL: ttl, Record: func(ids []int64) error {
					mu.Lock()
					defer mu.Unlock()
					left = slices.Clone(ids)
					return nil
				}})
				next, _ := w.process(recipes.Options{TTL: ttl})
				deadlineRead := must(c.Mutex("told").Lock(w.ctx))
				must(c.Mutex("silent").Lock(w.ctx))
				released := must(c.Mutex("released").Lock(w.ctx))
				until := deadlineRead.Deadline()
				released.Deadline()
				releaseAll(t, released)
				mu.Lock()
				now := slices.Clone(left)
				mu.Unlock()
				end.by(w, c, f, now)
				must(next.Mutex("released").TryLock(w.ctx))
				if strings.HasPrefix(end.name, "closed") {
					must(next.Mutex("silent").TryLock(w.ctx)) // its deadline was never read, so it is free immediately
				}
				must(next.Mutex("told").Lock(w.ctx))
				if early := time.Until(until); early > 0 {
					t.Errorf("another process got the lock %v before the reported deadline", early)
				}
			})
		})
	}
}

// If the lease list cannot be written, Deadline reports no time that a restart would violate. The lock stays held.
func TestDeadlineWithoutDisk(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var mu sync.Mutex
		hung, refused := false, errors.New("no space left on device")
		c, _ := w.process(recipes.Options{TTL: 10 * time.Second, Record: func(ids []int64) error {
			mu.Lock()
			hangs, err := hung, refused
			mu.Unlock()
			if hangs {
				time.Sleep(time.Minute)
			}
			if len(ids) > 0 {
				return nil // the lease is new
			}
			return err
		}})
		h := must(c.Mutex("a").Lock(w.ctx))
		if d := time.Until(h.Deadline()); d > 0 {
			t.Errorf("the deadline is %v from now although the lease list could not be written", d)
		}
		mu.Lock()
		hung = true
		mu.Unlock()
		before := time.Now()
		if d := h.Deadline(); d.After(time.Now()) || time.Since(before) > 10*time.Second {
			t.Errorf("with a hung disk: the deadline is in %v, returned after %v", time.Until(d), time.Since(before))
		}
		if !h.Valid() {
			t.Error("the lock was lost although the cluster is reachable")
		}
		mu.Lock()
		hung = false
		mu.Unlock()
		time.Sleep(2 * time.Minute) // the disk is back before Close wants it
	})
}
