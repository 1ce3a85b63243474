package vip

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// The later of two leaders with one address does not take it, reports why, and is a candidate again once the other is gone.
func TestLaterNameYields(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		l, expectAfter := startMonitor(t, v)
		defer background(l.run)()
		expectAfter(time.Second)
		first := must(v.Recipes().Election("www", wiring.With(recipes.ElectionOptions{}, wiring.Election{ExactTTL: true})).Campaign(t.Context(), ipv4.String()))
		var tasks sync.WaitGroup
		defer tasks.Wait()
		if err := l.awaitNames(t.Context(), &tasks); !errors.Is(err, errOtherName) {
			t.Fatalf("beside another name: %v", err)
		}
		expectAfter(2*vacancyTimeout, "vip-two-names", "web and www")
		check(first.Resign(t.Context()))
		expectAfter(2 * vacantPollInterval)
		if err := l.awaitNames(t.Context(), &tasks); err != nil {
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
		must(v.Recipes().Election("www", wiring.With(recipes.ElectionOptions{}, wiring.Election{ExactTTL: true})).Campaign(t.Context(), ipv4.String()))
		var tasks sync.WaitGroup
		began := time.Now()
		if err := l.awaitNames(t.Context(), &tasks); err != nil || time.Since(began) >= 20*time.Millisecond {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		if tasks.Wait(); l.yielding() == nil {
			t.Error("the late list is ignored")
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
