//go:build full

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// Workers crash in the middle of their work, and some attempts fail: every page is
// indexed, and its result stored once.
func TestWork(t *testing.T) {
	nodetest.Virtual(t, 8, func(t *testing.T, v *nodetest.VirtualNode) {
		var all sync.WaitGroup
		start := func(name string) {
			p := v.Process(name, recipes.Options{TTL: 2 * time.Second})
			var mu sync.Mutex
			calls := 0
			all.Go(func() {
				work(p.Context(), p, func(ctx context.Context, page Page) (string, error) {
					mu.Lock()
					calls++
					fail := calls%7 == 0
					mu.Unlock()
					time.Sleep(300 * time.Millisecond)
					if fail {
						return "", errors.New("the page did not load")
					}
					return name, nil
				})
			})
		}
		for i := range 3 {
			start(fmt.Sprint("worker", i))
		}
		const pages = 60
		for i := range pages {
			if err := add(t.Context(), v, fmt.Sprint("page", i), fmt.Sprint("page", i/2)); err != nil {
				t.Fatal(err)
			}
			if i%20 == 10 {
				name := fmt.Sprint("worker", v.Rand().IntN(3))
				v.Process(name).Crash()
				start(name)
			}
		}
		v.Elapse(time.Minute)
		r, err := v.Server().Get(context.Background(), "index/", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		if len(r.Kvs) != pages {
			t.Errorf("%d pages in the index, want %d", len(r.Kvs), pages)
		}
		for _, kv := range r.Kvs {
			if kv.Version != 1 {
				t.Errorf("%s was stored %d times", kv.Key, kv.Version)
			}
		}
		for i := range 3 {
			v.Process(fmt.Sprint("worker", i)).Crash()
		}
		all.Wait()
	})
}
