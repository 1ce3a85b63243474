package recipes_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

const (
	ttl    = 10 * time.Second
	margin = time.Second // a tenth of ttl
)

// Whichever requests are lost, the holder stops at its deadline, a margin before the lease's earliest expiry.
func TestHolderEndsBeforeItsLease(t *testing.T) {
	for name, fault := range map[string]func(f *faults){
		"cut off":         func(f *faults) { f.cut = true },
		"paused":          func(f *faults) { f.noRenewals, f.noGrants = true, true },
		"renewals alone":  func(f *faults) { f.noReads = true }, // as a deposed leader does
		"an older leader": func(f *faults) { f.oldTerm = true },
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				c, f := w.process(recipes.Options{TTL: ttl})
				h := must(c.Mutex("a").Lock(w.ctx))
				hctx := h.Context(w.ctx)
				time.Sleep(25 * time.Second)
				if !h.Valid() {
					t.Fatal(h.Err())
				}
				f.set(fault)
				last := h.Deadline().Add(margin - ttl) // when the last quorum check was sent
				var gone time.Time
				vanished := make(chan struct{})
				go func() { defer close(vanished); gone = w.waitDeleted(h.Key()) }()
				time.Sleep(time.Until(h.Deadline()) - time.Millisecond)
				synctest.Wait()
				if !h.Valid() || h.Err() != nil || hctx.Err() != nil {
					t.Fatalf("ended early: %v", h.Err())
				}
				<-hctx.Done()
				ended := time.Now()
				if h.Valid() || !errors.Is(h.Err(), recipes.ErrLost) || !errors.Is(context.Cause(hctx), recipes.ErrLost) {
					t.Fatalf("valid %v, err %v, cause %v", h.Valid(), h.Err(), context.Cause(hctx))
				}
				<-h.Lost()
				if d := ended.Sub(last); d.Round(time.Millisecond) != ttl-margin {
					t.Errorf("lost %v after the last quorum check was sent, want %v", d, ttl-margin)
				}
				if !ended.Equal(h.Deadline()) {
					t.Errorf("ended at %v, its deadline was %v", ended, h.Deadline())
				}
				<-vanished
				if d := gone.Sub(ended); d < margin {
					t.Errorf("the key vanished %v after the holder ended, want at least %v", d, margin)
				}
				f.heal()
				if err := h.Release(w.ctx); !errors.Is(err, recipes.ErrLost) {
					t.Errorf("Release of a lost lock: %v", err)
				}
				h2 := must(c.Mutex("a").Lock(w.ctx)) // a new session, a new claim
				if h2.Fence() <= h.Fence() {
					t.Errorf("fence %d after %d", h2.Fence(), h.Fence())
				}
			})
		})
	}
}

// The deadline counts from when a quorum check was sent, not from when its response came.
func TestDeadlineCountsFromSendTime(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: ttl})
		h := must(c.Mutex("a").Lock(w.ctx))
		const delay = 900 * time.Millisecond
		f.set(func(f *faults) { f.replyDelay = delay })
		time.Sleep(15 * time.Second) // some slow quorum checks
		f.set(func(f *faults) { f.replyDelay, f.cut = 0, true })
		gone := make(chan time.Time)
		go func() { gone <- w.waitDeleted(h.Key()) }()
		<-h.Lost()
		ended := time.Now()
		if d := (<-gone).Sub(ended); d < margin {
			t.Errorf("the key vanished %v after the holder ended, want at least %v", d, margin)
		}
	})
}

// A lease survives even if every response takes longer than the initial timeout.
func TestSlowNetwork(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: ttl})
		h := must(c.Mutex("a").Lock(w.ctx))
		f.set(func(f *faults) { f.replyDelay = 1300 * time.Millisecond })
		time.Sleep(5 * time.Minute)
		if !h.Valid() {
			t.Error("the lock was lost")
		}
		f.heal()
	})
}

// A holder notices immediately if its key is deleted or its lease revoked externally.
func TestDeletedFromOutside(t *testing.T) {
	for name, remove := range map[string]func(w *world, h *recipes.Held){
		"key": func(w *world, h *recipes.Held) { must(w.m.Client().Delete(w.ctx, h.Key())) },
		"lease": func(w *world, h *recipes.Held) {
			r := must(w.m.Client().Get(w.ctx, h.Key()))
			must(w.m.Client().Revoke(w.ctx, clientv3.LeaseID(r.Kvs[0].Lease)))
		},
		"key while the watch is down": func(w *world, h *recipes.Held) {
			w.lastFaults.loseWatches()
			must(w.m.Client().Delete(w.ctx, h.Key()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				c, _ := w.process(recipes.Options{TTL: ttl})
				h := must(c.Mutex("a").Lock(w.ctx))
				start := time.Now()
				remove(w, h)
				<-h.Lost()
				if d := time.Since(start); d > 50*time.Millisecond {
					t.Errorf("noticed after %v", d)
				}
				if h.Valid() || !errors.Is(h.Err(), recipes.ErrLost) {
					t.Errorf("valid %v, err %v", h.Valid(), h.Err())
				}
				if err := h.Release(w.ctx); !errors.Is(err, recipes.ErrLost) {
					t.Error(err)
				}
				must(c.Mutex("a").Lock(w.ctx))
			})
		})
	}
}

// What was held before a loss stays lost; a waiter continues under a new session.
func TestWaiterOutlivesItsSession(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		other, _ := w.process(recipes.Options{TTL: ttl, Owner: "other"})
		c, _ := w.process(recipes.Options{TTL: ttl, Owner: "c"})
		first := must(other.Mutex("a").Lock(w.ctx))
		got := make(chan *recipes.Held)
		go func() { got <- must(c.Mutex("a").Lock(w.ctx)) }()
		time.Sleep(time.Second)
		r := must(w.m.Client().Get(w.ctx, w.keys("a")[1]))
		must(w.m.Client().Revoke(w.ctx, clientv3.LeaseID(r.Kvs[0].Lease)))
		time.Sleep(time.Second)
		if n := len(w.keys("a")); n != 2 {
			t.Fatalf("%d in the wait queue, want the holder and the waiter's new claim", n)
		}
		if err := first.Release(w.ctx); err != nil {
			t.Fatal(err)
		}
		if h := <-got; !h.Valid() || h.Fence() <= first.Fence() {
			t.Fatal(h.Valid(), h.Fence())
		}
	})
}

// A lost request is retried soon, so a lock is not blocked for longer than the partition.
func TestLostRequests(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: ttl})
		other, _ := w.process(recipes.Options{TTL: ttl})
		must(c.Mutex("b").Lock(w.ctx)) // there is a lease
		for name, do := range map[string]func(){
			"a claim": func() { f.set(func(f *faults) { f.dropNext = true }); must(c.Mutex("a").Lock(w.ctx)) },
			"its return": func() {
				h := must(c.Mutex("c").Lock(w.ctx))
				f.set(func(f *faults) { f.dropNext = true })
				go h.Release(w.ctx)
				must(other.Mutex("c").Lock(w.ctx))
			},
		} {
			began := time.Now()
			do()
			if time.Since(began) > 2*time.Second {
				t.Errorf("%s took %v", name, time.Since(began))
			}
		}
	})
}

// A lost lease grant, as when the raft leader dies, is retried soon.
func TestLostGrant(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: ttl})
		f.set(func(f *faults) { f.noGrants = true })
		began, got := time.Now(), make(chan time.Duration)
		go func() {
			must(c.Mutex("a").Lock(w.ctx))
			got <- time.Since(began)
		}()
		time.Sleep(500 * time.Millisecond)
		f.set(func(f *faults) { f.noGrants = false }) // not healed: the first stays lost
		if d := <-got; d > 2*time.Second {
			t.Errorf("the lock was acquired after %v", d)
		}
	})
}

// Nothing is granted while the session is Suspect.
func TestNothingGrantedWhileSuspect(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		other, _ := w.process(recipes.Options{TTL: ttl, Owner: "other"})
		c, f := w.process(recipes.Options{TTL: ttl, Owner: "c"})
		first := must(other.Mutex("a").Lock(w.ctx))
		got := make(chan time.Time, 1)
		go func() { must(c.Mutex("a").Lock(w.ctx)); got <- time.Now() }()
		time.Sleep(time.Second)
		f.set(func(f *faults) { f.noRenewals = true })
		time.Sleep(5 * time.Second) // it fails its quorum check, its deadline is not reached
		if err := first.Release(w.ctx); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		select {
		case <-got:
			t.Fatal("granted while the session is Suspect")
		default:
		}
		healed := time.Now()
		f.heal()
		if d := (<-got).Sub(healed); d > 2*time.Second {
			t.Fatalf("granted %v after the session could be confirmed again", d)
		}
	})
}

// A blocked logger, as on a stalled disk, does not delay the notification of a loss.
func TestLossWhileTheLogBlocks(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		log := blockedLog{slog.DiscardHandler, make(chan struct{})}
		defer close(log.free)
		c, f := w.process(recipes.Options{TTL: ttl, Logger: slog.New(log)})
		var held []*recipes.Held
		for _, name := range []string{"a", "b", "c"} {
			held = append(held, must(c.Mutex(name).Lock(w.ctx)))
		}
		f.set(func(f *faults) { f.cut = true })
		time.Sleep(time.Until(held[0].Deadline()))
		synctest.Wait()
		for _, h := range held {
			select {
			case <-h.Lost():
			default:
				t.Errorf("%s is not reported as lost; its context's error is %v", h.Key(), h.Context(w.ctx).Err())
			}
		}
	})
}

type blockedLog struct {
	slog.Handler
	free chan struct{}
}

func (l blockedLog) Enabled(_ context.Context, at slog.Level) bool { return at >= slog.LevelInfo }
func (l blockedLog) Handle(context.Context, slog.Record) error     { <-l.free; return nil }
func (l blockedLog) WithAttrs([]slog.Attr) slog.Handler            { return l }
func (l blockedLog) WithGroup(string) slog.Handler                 { return l }

// Context returns the same context for the same parent. New ones would leak until the lock is released.
func TestContextOfOneParent(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		h := must(w.any.Mutex("a").Lock(w.ctx))
		parent, cancel := context.WithCancel(w.ctx)
		defer cancel()
		ctx := h.Context(parent)
		if h.Context(parent) != ctx || h.Context(context.Background()) != h.Context(context.Background()) {
			t.Error("each call makes another context")
		}
		type uncomparable struct {
			context.Context
			_ []int
		}
		other := uncomparable{Context: parent}
		if h.Context(other) == ctx || h.Context(other).Err() != nil {
			t.Error("another parent has the same context")
		}
		releaseAll(t, h)
		ctx = h.Context(parent)
		if !errors.Is(context.Cause(ctx), recipes.ErrReleased) {
			t.Errorf("after the release: %v", context.Cause(ctx))
		}
	})
}

// That also holds for several parents that alternate.
func TestContextOfTwoParents(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		h := must(w.any.Mutex("a").Lock(w.ctx))
		one, end := context.WithCancel(w.ctx)
		two, cancel := context.WithCancel(w.ctx)
		defer cancel()
		a, b := h.Context(one), h.Context(two)
		if h.Context(one) != a || h.Context(two) != b || a == b {
			t.Error("each call makes another context")
		}
		end()
		if h.Context(one).Err() == nil || h.Context(two).Err() != nil {
			t.Errorf("one has ended: %v, %v", h.Context(one).Err(), h.Context(two).Err())
		}
		releaseAll(t, h)
	})
}
