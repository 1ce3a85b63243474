package vip

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/leasemark"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// leadAsVIP returns once the leader of that name has the address as its value, and the mark of its lease.
func leadAsVIP(t *testing.T, v *nodetest.VirtualNode, name string) *recipes.Leadership {
	defer v.Elapse(time.Millisecond)
	return must(v.Recipes().Election(name, wiring.With(recipes.ElectionOptions{}, wiring.Election{ExactTTL: true})).Campaign(t.Context(), ipv4.String()))
}

// A leader lists the names only once the others can recognize it.
func TestListFollowsOwnMark(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		l, _ := startMonitor(t, v)
		own, etcd := leadAsVIP(t, v, "web").Key(), v.Recipes().Etcd()
		mark := must(etcd.Delete(t.Context(), leasemark.Root, clientv3.WithPrefix(), clientv3.WithPrevKV())).PrevKvs[0]
		var tasks sync.WaitGroup
		defer tasks.Wait()
		tasks.Go(func() {
			time.Sleep(100 * time.Millisecond)
			must(v.Process("other").Recipes().Election("www", wiring.With(recipes.ElectionOptions{}, wiring.Election{ExactTTL: true})).
				Campaign(t.Context(), ipv4.String()))
			time.Sleep(100 * time.Millisecond)
			must(etcd.Put(t.Context(), string(mark.Key), string(mark.Value), clientv3.WithLease(clientv3.LeaseID(mark.Lease))))
		})
		if err := l.awaitNames(t.Context(), &tasks, own); !errors.Is(err, errOtherName) {
			t.Errorf("beside a leader that could not see this one: %v", err)
		}
	})
}

// The later of two leaders with one address does not take it, reports why, and is a candidate again once the other is gone.
func TestLaterNameYields(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		l, expectAfter := startMonitor(t, v)
		defer background(l.run)()
		expectAfter(time.Second)
		first := leadAsVIP(t, v, "www")
		var tasks sync.WaitGroup
		defer tasks.Wait()
		own := leadAsVIP(t, v, "web").Key()
		if err := l.awaitNames(t.Context(), &tasks, own); !errors.Is(err, errOtherName) {
			t.Fatalf("beside another name: %v", err)
		}
		expectAfter(2*vacancyTimeout, "vip-two-names", "web and www")
		check(first.Resign(t.Context()))
		expectAfter(2 * vacantPollInterval)
		if err := l.awaitNames(t.Context(), &tasks, own); err != nil {
			t.Errorf("after it has gone: %v", err)
		}
	})
}

// slowKV delays each read.
type slowKV struct {
	clientv3.KV
	delay time.Duration
}

func (s slowKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	time.Sleep(s.delay)
	return s.KV.Get(ctx, key, opts...)
}

// A slow list of elections delays a standby's term by less than 20 ms. Its result still counts.
func TestSlowNamesDelayNoFailover(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		etcd := clientv3.NewCtxClient(t.Context())
		etcd.KV, etcd.Lease, etcd.Watcher = slowKV{v.Recipes().Etcd().KV, 200 * time.Millisecond}, v.Recipes().Etcd().Lease, v.Recipes().Etcd().Watcher
		c := must(recipes.New(etcd, wiring.With(recipes.Options{}, wiring.Node{ID: "box"})))
		defer c.Close(t.Context())
		l := &monitor{client: c, name: "web", addresses: []netip.Addr{ipv4}}
		l.checkNames(t.Context())
		leadAsVIP(t, v, "www")
		var tasks sync.WaitGroup
		own, began := leadAsVIP(t, v, "web").Key(), time.Now()
		if err := l.awaitNames(t.Context(), &tasks, own); err != nil || time.Since(began) >= 20*time.Millisecond {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		if tasks.Wait(); l.yielding() == nil {
			t.Error("the late list is ignored")
		}
	})
}

// lateKV delays the response of its first read.
type lateKV struct {
	clientv3.KV
	used *atomic.Bool
}

func (l lateKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	if !l.used.Swap(true) {
		defer time.Sleep(500 * time.Millisecond)
	}
	return l.KV.Get(ctx, key, opts...)
}

func TestLateListHidesNoOtherName(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		etcd := clientv3.NewCtxClient(t.Context())
		etcd.KV, etcd.Lease, etcd.Watcher = lateKV{v.Recipes().Etcd().KV, new(atomic.Bool)}, v.Recipes().Etcd().Lease, v.Recipes().Etcd().Watcher
		c := must(recipes.New(etcd, wiring.With(recipes.Options{}, wiring.Node{ID: "box"})))
		defer c.Close(t.Context())
		l := &monitor{client: c, name: "web", addresses: []netip.Addr{ipv4}}
		var tasks sync.WaitGroup
		tasks.Go(func() { l.checkNames(t.Context()) })
		v.Elapse(100 * time.Millisecond)
		leadAsVIP(t, v, "www")
		if err := l.awaitNames(t.Context(), &tasks, leadAsVIP(t, v, "web").Key()); !errors.Is(err, errOtherName) {
			t.Errorf("beside another name: %v", err)
		}
		if tasks.Wait(); l.yielding() == nil {
			t.Error("an older list has replaced the newer one")
		}
	})
}

// Hold takes no address that is held under another name, and takes it afterwards.
func TestHoldWaitsForOtherName(t *testing.T) {
	testenv.Long(t)
	s, n := newTestLAN(t, 1), nodetest.New(t)
	first := must(n.Election("www", wiring.With(recipes.ElectionOptions{}, wiring.Election{ExactTTL: true})).Campaign(t.Context(), ipv4.String()))
	log := logFile{must(os.CreateTemp(t.TempDir(), ""))}
	defer log.Close()
	defer background(func(ctx context.Context) {
		s.hold(ctx, n, Options{Addresses: both, Logger: slog.New(slog.NewTextHandler(log, nil))})
	})()
	taken := func() bool { return log.has("acquired the virtual IP") }
	s.eventually("Hold logs why", func() bool { return log.has(errOtherName.Error()) || taken() })
	if taken() {
		t.Fatal("two machines have the address")
	}
	check(first.Resign(t.Context()))
	s.holder(-1, lan.Ping)
}
