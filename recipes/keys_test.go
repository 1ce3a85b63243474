package recipes_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// A keysReplica accumulates the changes that Keys.Watch yields.
type keysReplica struct {
	t     *testing.T
	keys  map[string]string
	fresh recipes.Freshness
}

func newKeysReplica(t *testing.T) *keysReplica { return &keysReplica{t: t, keys: map[string]string{}} }

func (s *keysReplica) add(cs []recipes.Change, fresh recipes.Freshness) {
	s.fresh = fresh
	if !slices.IsSortedFunc(cs, func(a, b recipes.Change) int { return strings.Compare(a.Key, b.Key) }) {
		s.t.Errorf("not in the order of keys: %v", cs)
	}
	for _, c := range cs {
		if _, known := s.keys[c.Key]; (c.Gone && !known) || c.Gone != (c.Revision == 0) || (c.Gone && c.Value != nil) {
			s.t.Errorf("got change %+v; known: %v", c, known)
		}
		s.keys[c.Key] = string(c.Value)
		if c.Gone {
			delete(s.keys, c.Key)
		}
	}
}

type keysAtRevision struct {
	revision int64
	keys     map[string]string
}

func stored(t *testing.T, c *clientv3.Client, prefix string) map[string]string {
	t.Helper()
	r, err := c.Get(context.Background(), prefix, clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]string{}
	for _, kv := range r.Kvs {
		all[string(kv.Key)] = string(kv.Value)
	}
	return all
}

// After each iteration, the accumulated changes equal the store at the reported revision. Revisions never decrease, and
// errors change no key.
func TestKeysThroughFaults(t *testing.T) {
	nodetest.Virtual(t, testenv.Cases(40), func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, stop := context.WithCancel(context.Background())
		var work sync.WaitGroup
		sums, seen := make([]*keysReplica, 3), make([][]keysAtRevision, 3)
		for i := range sums {
			p := v.Process(fmt.Sprint("r", i))
			p.Faults()
			sums[i] = newKeysReplica(t)
			work.Go(func() {
				for cs, fresh := range p.Recipes().Keys("/topics/").Watch(ctx) {
					last := sums[i].fresh
					sums[i].add(cs, fresh)
					switch {
					case fresh.Revision < last.Revision:
						t.Errorf("reader %d went back from %d to %d", i, last.Revision, fresh.Revision)
					case fresh.Err != nil && fresh.Revision == last.Revision && len(cs) > 0:
						t.Errorf("reader %d: an error changed %v: %v", i, cs, fresh.Err)
					}
					seen[i] = append(seen[i], keysAtRevision{fresh.Revision, maps.Clone(sums[i].keys)})
				}
			})
		}
		s, r := v.Server(), v.Rand()
		history := []keysAtRevision{{}} // by revision
		for n := range 80 {
			k := fmt.Sprintf("/topics/%d/%d", r.IntN(3), r.IntN(12))
			if r.IntN(3) == 0 {
				history = append(history, keysAtRevision{must(s.Delete(ctx, k)).Header.Revision, stored(t, s, "/topics/")})
			} else {
				history = append(history, keysAtRevision{must(s.Put(ctx, k, fmt.Sprint(n))).Header.Revision, stored(t, s, "/topics/")})
			}
			must(s.Put(ctx, "/topicsofothers", fmt.Sprint(n)))
			time.Sleep(time.Duration(r.IntN(20)) * time.Millisecond)
		}
		v.Heal()
		time.Sleep(15 * time.Second)
		stop()
		work.Wait()
		want := stored(t, s, "/topics/")
		for i, sum := range sums {
			if !maps.Equal(want, sum.keys) || sum.fresh.Err != nil {
				t.Errorf("reader %d ended with %v, %+v; there is %v", i, sum.keys, sum.fresh, want)
			}
			for _, observed := range seen[i] {
				n, _ := slices.BinarySearchFunc(history, observed.revision+1, func(h keysAtRevision, rev int64) int { return cmp.Compare(h.revision, rev) })
				if !maps.Equal(observed.keys, history[n-1].keys) {
					t.Fatalf("reader %d had at revision %d\n%v, and there was\n%v", i, observed.revision, observed.keys, history[n-1].keys)
				}
			}
		}
	})
}

// A slow reader gets the whole difference in one iteration, even for more changes than the cache remembers.
func TestKeysSlowReader(t *testing.T) {
	testenv.Long(t)
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		sum, turn := newKeysReplica(t), 0
		write := func(from, to int) {
			for i := from; i < to; i++ {
				must(w.m.Client().Put(w.ctx, fmt.Sprint("/t/", i%1500), fmt.Sprint(i)))
				must(w.m.Client().Delete(w.ctx, fmt.Sprint("/t/", (i+7)%1500)))
			}
		}
		for cs, fresh := range c.Keys("/t/").Watch(w.ctx) {
			sum.add(cs, fresh)
			if want := stored(t, w.m.Client(), "/t/"); !maps.Equal(want, sum.keys) {
				t.Fatalf("turn %d: %d keys of %d", turn, len(sum.keys), len(want))
			}
			switch turn++; turn {
			case 1:
				write(0, 10)
			case 2:
				write(10, 2000)
			case 3:
				write(2000, 2400) // remembered one by one
			case 4: // a lost watch, and a compaction of what it missed
				f.set(func(f *faults) { f.onWatch = func() { time.Sleep(time.Second) } })
				f.loseWatches()
				write(2400, 2450)
				must(w.m.Client().Compact(w.ctx, must(w.m.Client().Get(w.ctx, "x")).Header.Revision))
				time.Sleep(5 * time.Second)
			case 5:
				return
			}
			time.Sleep(time.Second) // the server resyncs a slow watch after a delay
		}
	})
}

// Each reader gets every change, even if another modifies its own slice.
func TestKeysReadersAreIndependent(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		ctx, stop := context.WithCancel(w.ctx)
		received := make([]string, 3)
		var done sync.WaitGroup
		for i := range received {
			done.Go(func() {
				for cs := range c.Keys("/t/").Watch(ctx) {
					time.Sleep(time.Duration(i) * time.Millisecond)
					for n := range cs {
						received[i] += cs[n].Key + " "
						cs[n] = recipes.Change{}
					}
				}
			})
		}
		for _, key := range []string{"/t/a", "/t/b", "/t/a"} {
			time.Sleep(time.Second)
			must(w.m.Client().Put(w.ctx, key, "1"))
		}
		time.Sleep(time.Second)
		stop()
		done.Wait()
		for i, keys := range received {
			if keys != "/t/a /t/b /t/a " {
				t.Errorf("reader %d received %s", i, keys)
			}
		}
	})
}

// Reads send no request, and see recent writes.
func TestKeysRead(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		rev := must(w.m.Client().Put(w.ctx, "/t/b", "1")).Header.Revision
		must(w.m.Client().Put(w.ctx, "/t/a", ""))
		k := c.Keys("/t/")
		if v, at := k.Get("/t/b"); string(v) != "1" || at != rev {
			t.Errorf("%q at %d", v, at)
		}
		if v, at := k.Get("/t/a"); len(v) != 0 || at != rev+1 {
			t.Errorf("an empty value: %q at %d", v, at)
		}
		if v, at := k.Get("/t/c"); v != nil || at != 0 {
			t.Errorf("missing key: %q at %d", v, at)
		}
		var all []string
		for key, v := range k.All() {
			all = append(all, key+"="+string(v))
		}
		if got := fmt.Sprint(all); got != "[/t/a= /t/b=1]" {
			t.Error(got)
		}
		f.set(func(f *faults) { f.cut = true })
		f.loseWatches()
		time.Sleep(time.Minute)
		if v, _ := k.Get("/t/b"); string(v) != "1" || k.Fresh().Err == nil {
			t.Errorf("partitioned: %q, %+v", v, k.Fresh())
		}
		time.Sleep(10 * time.Minute) // the cache was closed
		if v, _ := k.Get("/t/b"); string(v) != "1" || k.Fresh().Err == nil || f.openWatches() > 1 {
			t.Errorf("reopened: %q, %+v", v, k.Fresh())
		}
	})
}

// A service and its keys can be followed at the same time.
func TestKeysOfService(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		must(w.m.Client().Put(w.ctx, "backends/a", `{"Op":0,"Addr":"a:1","Metadata":null}`))
		list, _ := c.Service("backends", recipes.ServiceOptions{Endpoints: true}).List()
		if _, at := c.Keys("backends/").Get("backends/a"); len(list) != 1 || at == 0 {
			t.Errorf("%v, and its key at revision %d", list, at)
		}
	})
}

// Watchers stop when the client closes, even while the cluster is unreachable.
func TestWatchersStopDuringOutage(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		var all sync.WaitGroup
		all.Go(func() {
			for range c.Service("mail").Watch(w.ctx) {
			}
		})
		all.Go(func() {
			for range c.Keys("/t/").Watch(w.ctx) {
			}
		})
		time.Sleep(time.Second)
		f.set(func(f *faults) { f.failing = func(string) bool { return true } })
		f.loseWatches()
		time.Sleep(time.Minute)
		c.Close(w.ctx)
		all.Wait()
	})
}

// A first read that is rejected waits, and a prefix that would take in other names is rejected.
func TestKeysRefused(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		must(w.m.Client().Put(w.ctx, "/t/a", "1"))
		f.set(func(f *faults) { f.failing = func(string) bool { return true } })
		time.AfterFunc(300*time.Millisecond, f.heal)
		if v, _ := c.Keys("/t/").Get("/t/a"); string(v) != "1" {
			t.Errorf("the first read was rejected for a moment: %q", v)
		}
		for _, bad := range []string{"", "/app", "/app/1", "/größe/ä"} {
			k := c.Keys(bad)
			for cs, fresh := range k.Watch(w.ctx) {
				if len(cs) != 0 || !errors.Is(fresh.Err, recipes.ErrOption) {
					t.Errorf("prefix %q: %v, %+v", bad, cs, fresh)
				}
			}
			if v, at := k.Get(bad); v != nil || at != 0 {
				t.Errorf("prefix %q: %q", bad, v)
			}
		}
		for _, good := range []string{"/", "app.", "a%2F", "a%2f", "a\x00"} {
			if err := c.Keys(good).Fresh().Err; err != nil {
				t.Errorf("prefix %q: %v", good, err)
			}
		}
	})
}

// Readers of a recreated cluster get the difference to its keys, and stop with their client.
func TestKeysAfterRestore(t *testing.T) {
	dir := t.TempDir()
	inVirtualTime(t, func(t *testing.T, w *world) {
		recreated := w.newCluster(dir)
		c, move := recreated.process(0)
		must(w.m.Client().Put(w.ctx, "/t/old", "1"))
		must(w.m.Client().Put(w.ctx, "/t/both", "1"))
		must(recreated.m.Client().Put(w.ctx, "/t/both", "2"))
		must(recreated.m.Client().Put(w.ctx, "/t/new", "2"))
		sum := newKeysReplica(t)
		var done sync.WaitGroup
		done.Go(func() {
			for cs, fresh := range c.Keys("/t/").Watch(w.ctx) {
				sum.add(cs, fresh)
			}
		})
		time.Sleep(time.Second)
		move()
		time.Sleep(20 * time.Second)
		synctest.Wait()
		if got := fmt.Sprint(sum.keys); got != "map[/t/both:2 /t/new:2]" || sum.fresh.Err != nil {
			t.Errorf("%s, %+v", got, sum.fresh)
		}
		must(recreated.m.Client().Delete(w.ctx, "/t/new"))
		synctest.Wait()
		c.Close(w.ctx)
		done.Wait()
		if got := fmt.Sprint(sum.keys); got != "map[/t/both:2]" || !errors.Is(sum.fresh.Err, recipes.ErrClosed) {
			t.Errorf("in the end %s, %+v", got, sum.fresh)
		}
	})
}
