package recipes_test

import (
	"context"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

// An election outlasts a short lease, but the new leader restarts its TTL. The registration must stay until it has
// moved to the next lease.
func TestRegistrationOutlivesElection(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: 3 * time.Second})
		r := must(c.Register(w.ctx, mail("a")))
		defer w.neverGone(mailKeys)()
		lease := w.leaseOf(mailKeys)
		f.set(func(f *faults) { f.cut = true })
		for range 10 {
			time.Sleep(time.Second)
			must(w.m.Client().KeepAliveOnce(w.ctx, lease))
		}
		f.heal()
		time.Sleep(time.Second)
		check(t, r.Wait(w.ctx))
		if now := w.leaseOf(mailKeys); now == lease {
			t.Errorf("still attached to lease %x, whose session is lost", now)
		}
	})
}

// A write can wait for seconds in the socket of a leader that is paused: its response is not waited for once the
// session is lost.
func TestRegistrationLeavesLostWrite(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: 3 * time.Second})
		r := must(c.Register(w.ctx, mail("a")))
		f.set(func(f *faults) { f.dropNext, f.noReads = true, true })
		ctx, cancel := context.WithTimeout(w.ctx, 2600*time.Millisecond)
		defer cancel()
		if err := r.Update(ctx, weigh(2)); err == nil {
			t.Error("Update returned before its write was answered")
		}
		time.Sleep(200 * time.Millisecond) // the session is lost, the lease is not
		f.set(func(f *faults) { f.noReads = false })
		time.Sleep(500 * time.Millisecond)
		if ws := w.weights(); len(ws) != 1 || ws[0] != "2" {
			t.Errorf("weights half a second after the election: %v, want only 2", ws)
		}
	})
}

// neverGone watches until the function it returns is called, and fails the test if
// at any revision there was no key under prefix.
func (w *world) neverGone(prefix string) func() {
	ctx, cancel := context.WithCancel(w.ctx)
	first := must(w.m.Client().Get(ctx, prefix, clientv3.WithPrefix()))
	keys := map[string]bool{}
	for _, kv := range first.Kvs {
		keys[string(kv.Key)] = true
	}
	var done sync.WaitGroup
	ch := w.m.Client().Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(first.Header.Revision+1))
	done.Go(func() {
		for r := range ch {
			for i, e := range r.Events {
				keys[string(e.Kv.Key)] = e.Type == clientv3.EventTypePut
				if !keys[string(e.Kv.Key)] {
					delete(keys, string(e.Kv.Key))
				}
				if last := i+1 == len(r.Events) || r.Events[i+1].Kv.ModRevision != e.Kv.ModRevision; last && len(keys) == 0 {
					w.t.Errorf("there is nothing under %s at revision %d", prefix, e.Kv.ModRevision)
				}
			}
		}
	})
	return func() {
		cancel()
		done.Wait()
	}
}
