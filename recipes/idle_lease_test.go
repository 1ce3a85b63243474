package recipes_test

import (
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/recipes"
)

// An idle lease is revoked, so a process does not renew one for every TTL that it has ever used.
func TestUnusedLeases(t *testing.T) {
	testenv.Long(t)
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{Notify: func(e recipes.Event) {
			if e.Type == "session_lost" {
				t.Errorf("unexpected loss event: %+v", e)
			}
		}})
		leases := func(want int) {
			t.Helper()
			if n := len(must(w.m.Client().Leases(w.ctx)).Leases); n != want {
				t.Errorf("%d leases, want %d", n, want)
			}
		}
		check(t, must(c.Mutex("b", recipes.LockOptions{Delay: time.Hour}).Lock(w.ctx)).Release(w.ctx))
		held := must(c.Mutex("held", recipes.LockOptions{TTL: time.Minute}).Lock(w.ctx))
		registered := must(c.Register(w.ctx, recipes.Instance{Service: "a", Addr: "10.0.0.1:80"}))
		for round := range 2 {
			for ttl := 2 * time.Second; ttl < 20*time.Second; ttl += time.Second {
				h := must(c.Mutex("a", recipes.LockOptions{TTL: ttl}).Lock(w.ctx))
				check(t, h.Release(w.ctx))
			}
			leases(19 + 1 - round) // the registration has one of them
			time.Sleep(8 * time.Minute)
			leases(2)
		}
		if !held.Valid() || registered.Wait(w.ctx) != nil {
			t.Errorf("lost what was held: %v", held.Err())
		}
	})
}

// A caller that once waited for a renewal does not make the process replace a lease that it has released.
func TestUnusedLeaseAfterAWait(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		lock := c.Mutex("a", recipes.LockOptions{TTL: time.Minute})
		check(t, must(lock.Lock(w.ctx)).Release(w.ctx))
		f.set(func(f *faults) { f.noRenewals = true })
		time.Sleep(45 * time.Second)
		time.AfterFunc(time.Second, f.heal)
		check(t, must(lock.Lock(w.ctx)).Release(w.ctx))
		time.Sleep(6 * time.Minute)
		if leases := must(w.m.Client().Leases(w.ctx)).Leases; len(leases) > 0 {
			t.Errorf("%d leases, want none", len(leases))
		}
	})
}
