package inprocess

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/etcdhttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
	"go.etcd.io/etcd/server/v3/features"
	"go.uber.org/goleak"
	"go.uber.org/zap"

	"github.com/quorate/quorate/internal/testenv"
)

const (
	watchTick     = 10 * time.Millisecond
	watchElection = 10 * watchTick
	watchTimeout  = time.Minute // a test that waits longer has failed
)

// watchMember is a bare etcd server with only this package's watcher. It has no listeners unless it has peers.
type watchMember struct {
	*etcdserver.EtcdServer
	kv      *clientv3.Client // for everything but watches
	w       *watcher
	stopped bool
}

// startWatchMember starts a one-member cluster that t stops.
func startWatchMember(t testing.TB) *watchMember {
	t.Helper()
	m := newWatchMember(t, "a", "a=http://127.0.0.1:1", watchTick)
	<-m.ReadyNotify()
	return m
}

// newWatchMember starts a member whose elections take ten ticks.
func newWatchMember(t testing.TB, name, cluster string, tick time.Duration) *watchMember {
	t.Helper()
	dir, err := os.MkdirTemp("", "q")
	if err != nil {
		t.Fatal(err)
	}
	urls, err := types.NewURLsMap(cluster)
	if err != nil {
		t.Fatal(err)
	}
	lg := zap.NewNop()
	s, err := etcdserver.NewServer(config.ServerConfig{
		Name: name, DataDir: dir, PeerURLs: urls[name], ClientURLs: []url.URL{},
		InitialPeerURLsMap: urls, NewCluster: true, InitialClusterToken: "t",
		TickMs: uint(tick.Milliseconds()), ElectionTicks: 10,
		InitialElectionTickAdvance: true, PreVote: true,
		MaxTxnOps: 128, MaxRequestBytes: 1 << 20, SnapshotCount: 10000, SnapshotCatchUpEntries: 5000,
		Logger: lg, ServerFeatureGate: features.NewDefaultServerFeatureGate(name, lg),
		UnsafeNoFsync: true, MaxSnapFiles: 5, MaxWALFiles: 5,
		BackendBatchInterval: 100 * time.Millisecond, BackendBatchLimit: 10000,
	})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	m := &watchMember{EtcdServer: s, kv: v3client.New(s), w: newWatcher(s, nil, 10*tick)}
	t.Cleanup(func() {
		m.w.Close()
		m.stop()
		os.RemoveAll(dir)
	})
	return m
}

// stop stops the server, not the watcher.
func (m *watchMember) stop() {
	if !m.stopped {
		m.stopped = true
		m.kv.Close()
		m.Stop()
	}
}

// startWatchMembers starts a cluster of n members on loopback ports the kernel chose.
func startWatchMembers(t *testing.T, n int) []*watchMember {
	t.Helper()
	var names []string
	var ls []net.Listener
	for i := range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		ls = append(ls, l)
		names = append(names, fmt.Sprintf("m%d=http://%s", i, l.Addr()))
	}
	var ms []*watchMember
	for i, l := range ls {
		m := newWatchMember(t, fmt.Sprintf("m%d", i), strings.Join(names, ","), 10*watchTick) // otherwise a busy machine never completes an election

		// Peers keep sending requests to a member that a test has stopped.
		var guard storeGuard
		guard.Attach(m.EtcdServer)
		srv := &http.Server{Handler: guard.WrapPeerHandler(etcdhttp.NewPeerHandler(zap.NewNop(), m))}
		go srv.Serve(l)
		t.Cleanup(func() { srv.Close() })
		ms = append(ms, m)
	}
	for _, m := range ms {
		waitClosed(t, "readiness", m.ReadyNotify())
	}
	return ms
}

func waitClosed(t testing.TB, what string, c <-chan struct{}) {
	t.Helper()
	select {
	case <-c:
	case <-time.After(watchTimeout):
		t.Fatalf("%s did not come in %v", what, watchTimeout)
	}
}

// eventually polls ok every millisecond until it is true.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(watchTimeout); !ok(); {
		if time.Now().After(end) {
			t.Fatalf("%s did not happen in %v", what, watchTimeout)
		}
		time.Sleep(time.Millisecond)
	}
}

// next receives one response; ok is false when the channel is closed.
func next(t testing.TB, ch clientv3.WatchChan) (r clientv3.WatchResponse, ok bool) {
	t.Helper()
	return nextWithin(t, ch, watchTimeout)
}

func nextWithin(t testing.TB, ch clientv3.WatchChan, d time.Duration) (r clientv3.WatchResponse, ok bool) {
	t.Helper()
	select {
	case r, ok = <-ch:
		return r, ok
	case <-time.After(d):
		t.Errorf("no response in %v", d) // not Fatal: other goroutines call this too
		return r, false
	}
}

// lastError drains ch to its end and returns the error of the last response.
func lastError(t testing.TB, ch clientv3.WatchChan) (err error) {
	t.Helper()
	for {
		r, ok := next(t, ch)
		if !ok {
			return err
		}
		err = r.Err()
	}
}

// wantEnd checks that the last response on ch has the error want.
func wantEnd(t testing.TB, ch clientv3.WatchChan, want error) {
	t.Helper()
	if err := lastError(t, ch); !errors.Is(err, want) {
		t.Fatalf("the watch ended with %v, want %v", err, want)
	}
}

// awaitNoWatches waits until m's watcher and store have none.
func (m *watchMember) awaitNoWatches(t testing.TB, watchers float64) {
	t.Helper()
	eventually(t, "end of all watches", func() bool {
		m.w.mu.Lock()
		defer m.w.mu.Unlock()
		return len(m.w.watches) == 0
	})
	if n := gauge(t, watchersGauge); n != watchers {
		t.Errorf("the store has %v watchers, had %v before", n, watchers)
	}
}

func (m *watchMember) put(t testing.TB, key, val string) int64 {
	t.Helper()
	r, err := m.kv.Put(context.Background(), key, val)
	if err != nil {
		t.Fatal(err)
	}
	return r.Header.Revision
}

func (m *watchMember) compact(t testing.TB, rev int64) {
	t.Helper()
	if _, err := m.kv.Compact(context.Background(), rev, clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
}

// gauge reads one of etcd's gauges; they count for the whole process.
func gauge(t testing.TB, name string) float64 {
	t.Helper()
	fs, err := prometheus.DefaultGatherer.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range fs {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	t.Fatalf("no gauge %s", name)
	return 0
}

const (
	watchersGauge = "etcd_debugging_mvcc_watcher_total"
	streamsGauge  = "etcd_debugging_mvcc_watch_stream_total"
	slowGauge     = "etcd_debugging_mvcc_slow_watcher_total"
	pendingGauge  = "etcd_debugging_mvcc_pending_events_total" // wrong where there are filters
)

// checkNoLeaks fails t if it leaks goroutines or store watchers. It runs after the cleanups registered later.
func checkNoLeaks(t testing.TB) {
	t.Helper()
	gauges := map[string]float64{}
	for _, n := range []string{watchersGauge, streamsGauge, slowGauge} {
		gauges[n] = gauge(t, n)
	}
	goroutines := goleak.IgnoreCurrent()
	t.Cleanup(func() {
		if err := testenv.FindLeaks(goroutines); err != nil {
			t.Error(err)
		}
		for n, was := range gauges {
			is := gauge(t, n)
			if n == slowGauge {
				// etcd both sets and decrements this gauge, so it can count one watcher out twice.
				is, was = max(is, 0), max(was, 0)
			}
			if is != was {
				t.Errorf("%s is %v, was %v", n, is, was)
			}
		}
	})
}
