package recipes_test

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// A cache may be reloaded from a member that has another value, at the same revision. Each kind of reader takes that
// value, and none notices a reload without a change.
func TestSettingReload(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		const name, prefix = "app/n", "/quorate/v1/set/app%2F"
		must(setting.New(w.any, name, 0).Set(w.ctx, 10))
		must(setting.New(w.any, name, 0).Set(w.ctx, 20))
		c, f := w.process(recipes.Options{})
		s := setting.New(c, name, 0)
		var mu sync.Mutex
		seen := map[string][]int{}
		record := func(reader string, n int) {
			mu.Lock()
			defer mu.Unlock()
			seen[reader] = append(seen[reader], n)
		}
		go s.Apply(w.ctx, nil, func(_ context.Context, v setting.Version[int]) error {
			record("Apply", v.Value)
			return nil
		})
		go func() {
			for v := range s.Watch(w.ctx) {
				record("Watch", v.Value)
			}
		}()
		go func() {
			for all, err := range setting.WatchAll(w.ctx, c, "app/", 0) {
				if v, changed := all[name]; changed && err == nil {
					record("WatchAll", v.Value)
				}
			}
		}()
		time.Sleep(time.Second)
		reload := func(replacements ...string) {
			r := must(w.any.Etcd().Get(w.ctx, prefix, clientv3.WithPrefix()))
			for pair := range slices.Chunk(replacements, 2) {
				r.Kvs[0].Value = bytes.Replace(r.Kvs[0].Value, []byte(pair[0]), []byte(pair[1]), 1)
			}
			f.set(func(f *faults) {
				f.stale = func(in *pb.RangeRequest) *pb.RangeResponse {
					if bytes.HasPrefix(in.Key, []byte(prefix)) {
						return (*pb.RangeResponse)(r)
					}
					return nil
				}
			})
			f.loseWatches()
			time.Sleep(5 * time.Second)
		}
		reload()
		reload("\n20", "\n21")
		reload("\n20", "\n22", `"version":2`, `"version":1`)
		reload()
		reload()
		mu.Lock()
		defer mu.Unlock()
		for _, reader := range []string{"Apply", "Watch", "WatchAll"} {
			if !slices.Equal(seen[reader], []int{20, 21, 22, 20}) {
				t.Errorf("%s saw %v", reader, seen[reader])
			}
		}
	})
}

func TestSettingSearchIsRepeated(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		must(setting.New(w.any, "n", 0).Set(w.ctx, 5))
		must(setting.New(w.any, "n", "").Set(w.ctx, "no number"))
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) {
			f.failing = func(key string) bool { return strings.HasPrefix(key, "/quorate/v1/was/") }
		})
		s := setting.New(c, "n", -1)
		before := s.Load()
		f.heal()
		time.Sleep(6 * time.Second)
		if after := s.Load(); before != -1 || after != 5 {
			t.Errorf("%d without the history, then %d", before, after)
		}
	})
}
