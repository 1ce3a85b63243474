package recipes_test

import (
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Claims of a newer build still count, and its items are left to builds that understand them.
func TestKeysOfNewerBuilds(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		lease := must(w.m.Client().Grant(w.ctx, 3600))
		for key, value := range map[string]string{
			"/quorate/v1/lock/a/00000000000000ff.1":     `{"owner":"new","v":2,"new":{"a":1}}`,
			"/quorate/v1/election/a/00000000000000ff.2": `{"owner":"new","value":"x","v":2,"new":{"a":1}}`,
			"/quorate/v1/sem/a/00000000000000ff.3":      `{"owner":"new","weight":1,"limit":1,"v":2,"new":{"a":1}}`,
			"/quorate/v1/svc/a/00000000000000ff.4":      `{"addr":"10.0.0.1:1","id":"new","v":2,"weight":1,"new":{"a":1}}`,
		} {
			must(w.m.Client().Put(w.ctx, key, value, clientv3.WithLease(lease.ID)))
		}
		if _, err := c.Mutex("a").TryLock(w.ctx); !errors.Is(err, recipes.ErrLocked) {
			t.Errorf("TryLock: %v", err)
		}
		if _, err := c.Semaphore("a", 1).TryAcquire(w.ctx, 1); !errors.Is(err, recipes.ErrLocked) {
			t.Errorf("TryAcquire: %v", err)
		}
		if e := must(c.Election("a").Info(w.ctx)); e.Leader == nil || e.Leader.Value != "x" {
			t.Errorf("the election is %+v", e)
		}
		if s := must(c.Service("a").Info(w.ctx)); s.Serving() != 1 || s.Instances[0].ID != "new" {
			t.Errorf("the service is %+v", s)
		}

		q := recipes.NewQueue[string](c, "a")
		must(q.Enqueue(w.ctx, "known"))
		item := must(w.m.Client().Get(w.ctx, "/quorate/v1/queue/a/", clientv3.WithPrefix())).Kvs[0]
		const text = `{"v":2,"new":{"a":1}}` + "\n{}\n1"
		newerKey := string(item.Key[:len(item.Key)-1]) + "x"
		must(w.m.Client().Put(w.ctx, newerKey, text))
		ds := must(q.Receive(w.ctx, 9))
		if len(ds) != 1 || ds[0].Value != "known" {
			t.Errorf("received %+v", ds)
		}
		must(0, ds[0].Settle(nil))
		time.Sleep(time.Minute)
		if kv := must(w.m.Client().Get(w.ctx, newerKey)).Kvs; len(kv) != 1 || string(kv[0].Value) != text {
			t.Errorf("of the newer item there is %v", kv)
		}
	})
}
