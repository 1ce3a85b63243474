package vip

import (
	"context"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// leadAsVIP returns once it leads that name as a holder of these addresses does.
func leadAsVIP(t *testing.T, c *recipes.Client, name, addresses string) *recipes.Leadership {
	return must(c.Election(name, wiring.With(recipes.ElectionOptions{}, wiring.Election{VirtualIP: true})).Campaign(t.Context(), addresses))
}

// startNameWatcher runs a watcher for both addresses. omitted returns what a new leader of that name must omit.
func startNameWatcher(t *testing.T, c *recipes.Client, name string) (omitted func(*recipes.Leadership) []netip.Addr, stop func()) {
	w := &nameWatcher{client: c, name: name, addresses: []netip.Addr{ipv4, ipv6}}
	return func(l *recipes.Leadership) []netip.Addr {
		w.awaitList(t.Context(), l.Key())
		held, _ := w.heldByOthers(l.Fence())
		return held
	}, background(w.run)
}

// listHookKV calls before ahead of each list of all elections.
type listHookKV struct {
	clientv3.KV
	before func(context.Context) error
}

func (l listHookKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	if key == "/quorate/v1/election/" {
		if err := l.before(ctx); err != nil {
			return nil, err
		}
	}
	return l.KV.Get(ctx, key, opts...)
}

func clientWithListHook(t *testing.T, plain *clientv3.Client, before func(context.Context) error) *recipes.Client {
	etcd := clientv3.NewCtxClient(t.Context())
	etcd.KV, etcd.Lease, etcd.Watcher, etcd.Cluster = listHookKV{plain.KV, before}, plain.Lease, plain.Watcher, plain.Cluster
	return must(recipes.New(etcd, wiring.With(recipes.Options{}, wiring.Node{ID: "box"})))
}

func clientWithSlowList(t *testing.T, v *nodetest.VirtualNode) *recipes.Client {
	return clientWithListHook(t, v.Recipes().Etcd(), func(context.Context) error { time.Sleep(listTimeout / 5); return nil })
}

// Two leaders are elected at once, and each one's list has the other. Exactly one of them has the shared address.
func TestOldestClaimHasAddress(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		c := clientWithSlowList(t, v)
		defer c.Close(t.Context())
		omittedByWWW, stopWWW := startNameWatcher(t, c, "www")
		defer stopWWW()
		omittedByWeb, stopWeb := startNameWatcher(t, c, "web")
		defer stopWeb()
		v.Elapse(time.Minute)
		www, web := leadAsVIP(t, c, "www", ipv4.String()), leadAsVIP(t, c, "web", ipv4.String())
		if later, earlier := omittedByWeb(web), omittedByWWW(www); earlier != nil || !slices.Equal(later, []netip.Addr{ipv4}) {
			t.Errorf("the earlier leader omits %v, and the later one %v", earlier, later)
		}
		v.Elapse(time.Minute)
		check(www.Resign(t.Context()))
		v.Elapse(listTimeout / 2)
		if omitted := omittedByWeb(web); omitted != nil {
			t.Errorf("the remaining leader omits %v", omitted)
		}
	})
}

// An election may publish the address to its observers, also under a short lease, which has a mark as a holder's does.
func TestOrdinaryElectionHoldsNoAddress(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		omitted, stop := startNameWatcher(t, v.Recipes(), "web")
		defer stop()
		must(v.Recipes().Election("api", recipes.ElectionOptions{TTL: 1500 * time.Millisecond}).Campaign(t.Context(), ipv4.String()))
		v.Elapse(time.Second)
		if got := omitted(leadAsVIP(t, v.Recipes(), "web", ipv4.String())); got != nil {
			t.Errorf("the leader omits %v", got)
		}
	})
}

// A standby knows the other names when it is elected, however slow the list is.
func TestSlowNamesDelayNoFailover(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		c := clientWithSlowList(t, v)
		defer c.Close(t.Context())
		omitted, stop := startNameWatcher(t, c, "web")
		defer stop()
		former := leadAsVIP(t, v.Recipes(), "web", ipv4.String())
		v.Elapse(time.Second)
		leadAsVIP(t, v.Recipes(), "www", ipv4.String())
		time.AfterFunc(time.Minute, func() { former.Resign(t.Context()) })
		standby := leadAsVIP(t, c, "web", ipv4.String())
		began := time.Now()
		if got := omitted(standby); len(got) != 1 || time.Since(began) > 0 {
			t.Errorf("after %v the standby omits %v", time.Since(began), got)
		}
	})
}

// A refused list delays no leader, and is repeated.
func TestRefusedListIsRepeated(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		began := time.Now()
		c := clientWithListHook(t, v.Recipes().Etcd(), func(context.Context) error {
			if time.Since(began) < time.Minute {
				return rpctypes.ErrPermissionDenied
			}
			return nil
		})
		defer c.Close(t.Context())
		omitted, stop := startNameWatcher(t, c, "web")
		defer stop()
		leadAsVIP(t, c, "www", ipv4.String())
		web := leadAsVIP(t, c, "web", ipv4.String())
		if got := omitted(web); got != nil || time.Since(began) >= listTimeout {
			t.Errorf("after %v the leader omits %v", time.Since(began), got)
		}
		v.Elapse(time.Minute + 2*pollInterval)
		if omitted(web) == nil {
			t.Error("the other name stays unknown")
		}
	})
}

// holdWithLog runs Hold for both addresses on machine 0 until the test ends. has reports whether the machine has one.
func (s *testLAN) holdWithLog(c *recipes.Client) (log logFile, has func(netip.Addr) bool) {
	observer := must(s.open(0, "observer", []netip.Prefix{netip.MustParsePrefix("10.98.0.99/24")}, ""))
	log = logFile{must(os.CreateTemp(s.t.TempDir(), ""))}
	stop := background(func(ctx context.Context) {
		s.hold(ctx, c, Options{Addresses: both, TTL: time.Minute, Logger: slog.New(slog.NewTextHandler(log, nil))})
	})
	s.t.Cleanup(func() { stop(); log.Close() })
	return log, func(address netip.Addr) bool {
		return slices.ContainsFunc(must(observer.stableAddresses()), func(a deviceAddr) bool { return a.Addr() == address })
	}
}

// Hold takes each address as soon as no other name has it.
func TestHoldOmitsSharedAddress(t *testing.T) {
	testenv.Long(t)
	s, n := newTestLAN(t, 1), nodetest.New(t)
	www, db := leadAsVIP(t, n.Recipes(), "www", ipv4.String()), leadAsVIP(t, n.Recipes(), "db", ipv6.String())
	log, has := s.holdWithLog(n.Recipes())
	taken := func() bool { return log.has("acquired the virtual IP") }
	s.eventually("Hold logs why", func() bool { return log.has(errOtherName.Error()) || taken() })
	if taken() {
		t.Fatal("a term has begun without a free address")
	}
	check(db.Resign(t.Context()))
	s.eventually("a term begins", taken)
	if has(ipv4) || !has(ipv6) {
		t.Fatalf("the machine has the shared address: %v; its own: %v", has(ipv4), has(ipv6))
	}
	check(www.Resign(t.Context()))
	s.holder(-1, lan.Ping)
	if log.has("released the virtual IP") {
		t.Error("the second address has interrupted the first")
	}
}

// Without a list Hold takes all addresses. Once it has one, it keeps only its own.
func TestLateListEndsTerm(t *testing.T) {
	testenv.Long(t)
	s, n := newTestLAN(t, 1), nodetest.New(t)
	leadAsVIP(t, n.Recipes(), "www", ipv4.String())
	blocked, unblock := context.WithCancel(t.Context())
	defer unblock()
	c := clientWithListHook(t, n.Etcd(), func(context.Context) error { <-blocked.Done(); return nil })
	t.Cleanup(func() { c.Close(context.Background()) })
	_, has := s.holdWithLog(c)
	s.holder(-1, lan.Ping)
	unblock()
	s.eventually("the machine has only its own address", func() bool { return !has(ipv4) && has(ipv6) })
}
