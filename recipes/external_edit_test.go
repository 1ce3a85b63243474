package recipes_test

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// An item that an operator shortens with etcdctl is delivered with its new value, although consumers have cached it.
func TestItemEditedByHand(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[string](c, "a")
		must(q.Enqueue(w.ctx, "first"))
		own := must(q.Receive(w.ctx, 1))[0].Guard() // the cache follows from here on
		check(t, q.Pause(w.ctx))
		must(q.Enqueue(w.ctx, strings.Repeat("x", 500)))
		for _, key := range keysUnder(t, w.m.Client(), queueKeys+"a/q/i/") {
			if key != string(own.KeyBytes()) {
				must(w.m.Client().Put(w.ctx, key, "{\"v\":1}\n{}\n\"mended\""))
			}
		}
		check(t, q.Resume(w.ctx))
		if got := collect(w, q, 1); got[0].Value != "mended" {
			t.Errorf("got %q", got[0].Value)
		}
	})
}

// Keys with wrongly escaped names are ignored, and do not hide other names.
func TestNamesWrittenByHand(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		must(c.Register(w.ctx, recipes.Instance{Service: "mail", Addr: "10.0.0.1:80"}))
		must(recipes.NewQueue[int](c, "jobs").Enqueue(w.ctx, 0))
		for _, key := range []string{"svc/a b/1", "svc//1", "queue//q/i/1", "queue/a b/q/i/1"} {
			must(w.m.Client().Put(w.ctx, "/quorate/v1/"+key, `{"addr":"10.0.0.2:80"}`))
		}
		if all := must(c.Services(w.ctx)); len(all) != 1 || all[0].Name != "mail" {
			t.Errorf("services: %+v", all)
		}
		if all := must(c.Queues(w.ctx)); len(all) != 1 || all[0].Name != "jobs" {
			t.Errorf("queues: %+v", all)
		}
	})
}

// An overwritten registration is restored, including its lease, which etcdctl put detaches.
func TestRegistrationOverwrittenByHand(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: 2 * time.Second})
		must(c.Register(w.ctx, mail("a")))
		key := keysUnder(t, w.m.Client(), mailKeys)[0]
		must(w.m.Client().Put(w.ctx, key, `{"addr":"10.9.9.9:1","v":1}`))
		time.Sleep(time.Second)
		if list, _ := w.any.Service("mail").List(); len(list) != 1 || list[0].Addr != mail("a").Addr {
			t.Errorf("registered: %+v", list)
		}
		f.set(func(f *faults) { f.cut = true })
		time.Sleep(5 * time.Second)
		if ks := keysUnder(t, w.m.Client(), mailKeys); len(ks) != 0 {
			t.Errorf("its process is dead, and it is still there: %v", ks)
		}
	})
}
