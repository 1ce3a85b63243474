package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/recipes"
)

// A failover makes the one server of a world appear as different members to a process on a node's socket.
type failover struct {
	member atomic.Uint64
	skips  atomic.Bool  // watches lose their events, as after a member whose revisions were ahead
	wrong  atomic.Bool  // reads return a corrupt value
	skew   atomic.Int64 // is added to the create revisions that reads return
	reads  atomic.Int64 // of prefixes
	linger atomic.Bool  // a cancelled watch stays open for a minute
	watch  sync.WaitGroup

	readsAhead atomic.Uint64 // is added to the member that answers reads
}

func (w *world) processWithFailover() (*recipes.Client, *failover) {
	return w.processWithFailoverAndLog(nil)
}

func (w *world) processWithFailoverAndLog(log *slog.Logger) (*recipes.Client, *failover) {
	f := &failover{}
	f.member.Store(1)
	etcd := w.m.NewClient(embed.Seam{
		KV:      func(k pb.KVClient) pb.KVClient { return failoverKV{k, f} },
		Watcher: func(w clientv3.Watcher) clientv3.Watcher { return failoverWatcher{w, f} },
	})
	etcd.SetEndpoints("unix:///etcd.sock")
	c := must(recipes.New(etcd, recipes.Options{CloseEtcd: true, TTL: 5 * time.Minute, Logger: log}))
	w.close = append(w.close, func() { c.Close(context.Background()); f.watch.Wait() })
	return c, f
}

type failoverKV struct {
	pb.KVClient
	f *failover
}

func (k failoverKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	r, err := k.KVClient.Range(ctx, in, o...)
	if err != nil {
		return nil, err
	}
	r.Header.MemberId = k.f.member.Load() + k.f.readsAhead.Load()
	if len(in.RangeEnd) > 0 {
		k.f.reads.Add(1)
	}
	if k.f.wrong.Load() && len(r.Kvs) > 0 {
		r.Kvs[0].Value = []byte("corrupt")
	}
	for _, kv := range r.Kvs {
		kv.CreateRevision += k.f.skew.Load()
	}
	return r, nil
}

func (k failoverKV) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	r, err := k.KVClient.Txn(ctx, in, o...)
	if err == nil {
		r.Header.MemberId = k.f.member.Load()
	}
	return r, err
}

type failoverWatcher struct {
	clientv3.Watcher
	f *failover
}

func (w failoverWatcher) Watch(ctx context.Context, key string, o ...clientv3.OpOption) clientv3.WatchChan {
	in, out := w.Watcher.Watch(ctx, key, o...), make(chan clientv3.WatchResponse)
	w.f.watch.Go(func() {
		defer func() {
			if w.f.linger.Load() {
				time.Sleep(time.Minute)
			}
			close(out)
		}()
		for r := range in {
			if w.f.skips.Load() && len(r.Events) > 0 {
				continue
			}
			r.Header = &pb.ResponseHeader{Revision: r.Header.GetRevision(), MemberId: w.f.member.Load()}
			select {
			case out <- r:
			case <-ctx.Done():
				return
			}
		}
	})
	return out
}

func TestMovedWatchGrantsNoHeldLock(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.processWithFailover()
		must(c.Mutex("m").Lock(w.ctx)).Release(w.ctx)
		synctest.Wait()
		f.skips.Store(true)
		first := must(w.any.Mutex("m").Lock(w.ctx))
		synctest.Wait()
		f.member.Store(2)
		f.skips.Store(false)

		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		if _, err := c.Mutex("m").Lock(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a second holder: %v", err)
		}
		first.Release(w.ctx)
		must(c.Mutex("m").Lock(w.ctx))
	})
}

// The former member's revisions were ahead by one, so the claim seems to follow the cached, empty wait queue directly.
func TestShortcutNeedsSameMember(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.processWithFailover()
		must(c.Mutex("m").Lock(w.ctx)).Release(w.ctx)
		synctest.Wait()
		f.skips.Store(true)
		lock := func() error {
			ctx, cancel := context.WithTimeout(w.ctx, 100*time.Millisecond)
			defer cancel()
			_, err := c.Mutex("m").Lock(ctx)
			return err
		}
		f.member.Store(2)
		if err := lock(); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("granted by comparing the revisions of two members: %v", err)
		}
	})
}

// Two members disagree about a held claim's revision, so its guard fails. The holder is told, and has time to stop.
func TestHolderOfWrongFenceIsTold(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.processWithFailover()
		held := must(c.Mutex("m").Lock(w.ctx))
		synctest.Wait()
		f.skew.Store(-1)
		f.member.Store(2)
		time.Sleep(25 * time.Second)
		wantError(t, held.Err(), recipes.ErrLost)
		_, err := w.any.Mutex("m").TryLock(w.ctx)
		wantError(t, err, recipes.ErrLocked)
		f.skew.Store(0)
		must(c.Mutex("m").Lock(w.ctx))
	})
}

func TestCloseLeavesReconnectingWatch(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.processWithFailover()
		must(c.Mutex("m").Lock(w.ctx))
		synctest.Wait()
		f.linger.Store(true)
		began := time.Now()
		if err := c.Close(w.ctx); err != nil || time.Since(began) > time.Second {
			t.Errorf("Close returned %v after %v", err, time.Since(began))
		}
	})
}

func TestQuietCacheReloads(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.processWithFailover()
		must(w.m.Client().Put(w.ctx, "shop/price", "right"))
		f.wrong.Store(true)
		keys := c.Keys("shop/")
		if v, _ := keys.Get("shop/price"); string(v) != "corrupt" {
			t.Fatalf("the cache has %q", v)
		}
		f.wrong.Store(false)
		f.member.Store(2)
		time.Sleep(25 * time.Second)
		if v, _ := keys.Get("shop/price"); string(v) != "right" {
			t.Errorf("after the failover it has %q", v)
		}
	})
}

// The watches and the reads of a client stay on different members. It logs that once a minute, not once for each cache.
func TestFailingReloadIsLogged(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var log eventRecorder
		c, f := w.processWithFailoverAndLog(slog.New(slog.NewTextHandler(&log, nil)))
		for i := range 20 {
			c.Keys(fmt.Sprint("shop", i, "/")).Get("k")
		}
		f.readsAhead.Store(1)
		time.Sleep(50 * time.Second)
		if n := log.countInLog("member 2 responded, but the watch is on member 1"); n != 1 {
			t.Errorf("%d warnings", n)
		}
		f.readsAhead.Store(0)
		must(w.m.Client().Put(w.ctx, "shop0/k", "v"))
		time.Sleep(5 * time.Second)
		if v, _ := c.Keys("shop0/").Get("shop0/k"); string(v) != "v" {
			t.Errorf("the cache has %q", v)
		}
	})
}

// Between healthy members, a reload repeats and skips nothing, and costs no claim its place.
func TestReloadIsInvisible(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.processWithFailover()
		ctx, cancel := context.WithCancel(w.ctx)
		var readers sync.WaitGroup
		var messages, values []string
		topic := recipes.NewTopic[string](c, "t").Follow(ctx)
		readers.Go(func() {
			for m := range topic {
				if m != nil {
					messages = append(messages, m.Value)
				}
			}
		})
		readers.Go(func() {
			for changes := range c.Keys("k/").Watch(ctx) {
				values = append(values, "")
				for _, change := range changes {
					values[len(values)-1] += string(change.Value)
				}
			}
		})
		held := must(c.Mutex("m").Lock(w.ctx))
		readers.Go(func() { c.Mutex("m").Lock(ctx) })
		synctest.Wait()
		claims := func() []*mvccpb.KeyValue {
			return must(w.m.Client().Get(w.ctx, "/quorate/v1/lock/", clientv3.WithPrefix())).Kvs
		}
		before := claims()

		for i, value := range []string{"a", "b", "c", "d"} {
			reads := f.reads.Load()
			f.member.Add(1)
			time.Sleep(time.Duration(i%2) * 25 * time.Second) // a probe or an event shows the move
			must(recipes.NewTopic[string](w.any, "t").Publish(w.ctx, value))
			must(w.m.Client().Put(w.ctx, "k/k", value))
			time.Sleep(time.Second)
			if f.reads.Load() < reads+2 {
				t.Errorf("failover %d: the caches were not read again", i)
			}
		}
		sameClaim := func(a, b *mvccpb.KeyValue) bool { return a.CreateRevision == b.CreateRevision }
		if len(before) != 2 || !slices.EqualFunc(before, claims(), sameClaim) || !held.Valid() {
			t.Errorf("the claims were %v, and are %v; the lock: %v", before, claims(), held.Err())
		}
		cancel()
		readers.Wait()
		if !slices.Equal(messages, []string{"a", "b", "c", "d"}) || !slices.Equal(values, []string{"", "a", "b", "c", "d"}) {
			t.Errorf("messages: %q; values: %q", messages, values)
		}
	})
}
