package vip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// background runs f until the result is called.
func background(f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		f(ctx)
	}()
	return func() { cancel(); <-done }
}

// lookOut returns a lookout for the name web. shows lets virtual time pass, and then demands a problem with all
// these texts, or none.
func lookOut(t *testing.T, v *nodetest.VirtualNode) (l *lookout, shows func(time.Duration, ...string)) {
	meter := &observe.Meter{}
	l = &lookout{client: v.Process("box", recipes.Options{Meter: meter}).Recipes(), name: "web", addresses: []netip.Addr{ipv4, ipv6}}
	return l, func(after time.Duration, texts ...string) {
		t.Helper()
		v.Elapse(after)
		all := meter.Alerts()
		if len(all) != min(len(texts), 1) {
			t.Fatalf("the problems are %v, want %q", all, texts)
		}
		for _, text := range texts {
			if !strings.Contains(fmt.Sprintf("%#v", all), text) {
				t.Errorf("%v lacks %q", all, text)
			}
		}
	}
}

func TestNoHolder(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		l, shows := lookOut(t, v)
		l.setUnfit(deviceError("no device is known", "DHCP is late"))
		stop := background(l.run)
		defer stop()
		shows(19 * time.Second)
		shows(2*time.Second, "vip-no-holder", "10.98.0.100", "web", "no device is known: DHCP is late")

		holder := must(v.Recipes().Election("web").Campaign(t.Context(), ""))
		shows(3 * time.Second)
		shows(30 * time.Second) // an unfit standby beside a holder

		check(holder.Resign(t.Context()))
		v.LoseLeader(40 * time.Second)
		shows(39 * time.Second) // the holder is unknown
		shows(15 * time.Second)
		shows(15*time.Second, "vip-no-holder")

		// Leaders that fail at once are no holders.
		l.setUnfit(nil)
		l.setEnded(errors.New("the disk refuses writes"))
		for range 10 {
			brief := must(v.Recipes().Election("web").Campaign(t.Context(), ""))
			shows(900*time.Millisecond, "vip-no-holder")
			check(brief.Resign(t.Context()))
		}
		shows(time.Second, "the disk refuses writes")
		stop()
		shows(0)
	})
}

func TestTwoNames(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		lead := func(name, value string, virtual bool) *recipes.Leadership {
			return must(v.Recipes().Election(name, recipes.ElectionOptions{ExactTTL: virtual}).Campaign(t.Context(), value))
		}
		l, shows := lookOut(t, v)
		lead("web", "10.98.0.100 fd98::100", true)
		lead("db", "10.98.0.10 fd98::1000", true)
		lead("ordinary", "10.98.0.100", false)
		l.holds.Store(true)
		defer background(l.run)()
		shows(10 * time.Second)
		second := lead("www", "10.98.0.7 fd98::100", true)
		shows(namesEvery, "vip-two-names", "fd98::100", "web and www")
		shows(lookEvery, "vip-two-names")
		check(second.Resign(t.Context()))
		shows(lookEvery)
	})
}

// listed adds a member at the address to the real list. A real member would be dialled, from outside the namespaces.
type listed struct {
	clientv3.Cluster
	name atomic.Value
}

func (l *listed) MemberList(ctx context.Context, opts ...clientv3.OpOption) (*clientv3.MemberListResponse, error) {
	<-time.After(200 * time.Millisecond) // the election is won first
	list, err := l.Cluster.MemberList(ctx, opts...)
	if err == nil {
		list.Members = append(list.Members, &pb.Member{Name: l.name.Load().(string), PeerURLs: []string{"https://[fd98::100]:4782"}})
	}
	return list, err
}

// Hold leaves another member's address alone, says why, and takes it once that member is no longer listed with it.
func TestAddressOfAMember(t *testing.T) {
	testenv.Long(t)
	s, n := newSite(t, 1), nodetest.New(t)
	members := &listed{Cluster: n.Etcd().Cluster}
	members.name.Store("box2")
	etcd := clientv3.NewCtxClient(t.Context())
	etcd.KV = n.Etcd().KV
	etcd.Lease = n.Etcd().Lease
	etcd.Watcher = n.Etcd().Watcher
	etcd.Cluster = members
	c := must(recipes.New(etcd, recipes.Options{Node: "box1"}))
	defer c.Close(t.Context())
	log := logFile{must(os.CreateTemp(t.TempDir(), ""))}
	defer log.Close()
	defer background(func(ctx context.Context) {
		s.hold(ctx, c, Options{Addresses: both, Logger: slog.New(slog.NewTextHandler(log, nil))})
	})()
	taken := func() bool { return log.has("has the virtual IP") }
	s.until("Hold says why", func() bool { return log.has("fd98::100 is the address of the member box2") || taken() })
	if taken() {
		t.Fatal("the member's address was taken")
	}
	members.name.Store("box1") // its own node's former address
	s.holder(-1, lan.Ping)
}
