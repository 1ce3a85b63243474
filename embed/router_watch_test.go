package embed_test

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/embed/router"
)

func nextResponse(t *testing.T, w clientv3.WatchChan) clientv3.WatchResponse {
	t.Helper()
	select {
	case r, ok := <-w:
		if !ok || r.Err() != nil {
			t.Fatalf("the watch has ended: %v", r.Err())
		}
		return r
	case <-time.After(20 * time.Second):
		t.Fatal("the watch has no response")
		panic("unreachable")
	}
}

// lateMember is a member that becomes ready when the test says so.
type lateMember struct {
	m     *embed.Member
	ready chan struct{}
}

func (l lateMember) Calls() *inprocess.Calls                   { return l.m.Calls() }
func (l lateMember) CheckResponsive(ctx context.Context) error { return l.m.CheckResponsive(ctx) }
func (l lateMember) Ready() <-chan struct{}                    { return l.ready }

// A watch that was begun without a member sees the client's later writes. They wait for it, but renewals do not.
func TestWatchBeforeFirstMember(t *testing.T) {
	t.Parallel()
	m, ctx := startReady(t, fastConfig(t)), t.Context()
	lease, err := m.Client().Grant(ctx, 600)
	if err != nil {
		t.Fatal(err)
	}
	for name, client := range map[string]func(*router.Router) *clientv3.Client{"shared": (*router.Router).Client, "own": (*router.Router).NewClient} {
		rt := router.New()
		defer rt.Close()
		c, late := client(rt), lateMember{m, make(chan struct{})}
		plain, withLeader := c.Watch(ctx, name), c.Watch(clientv3.WithRequireLeader(ctx), name)
		rt.Put(late)
		if _, err := c.KeepAliveOnce(ctx, lease.ID); err != nil {
			t.Fatal(err)
		}
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		if _, err := c.Put(short, name, "early"); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("%s: a write before the watch is registered: %v", name, err)
		}
		close(late.ready)
		if _, err := c.Put(ctx, name, "v"); err != nil {
			t.Fatal(err)
		}
		for _, w := range []clientv3.WatchChan{plain, withLeader} {
			if r := nextResponse(t, w); len(r.Events) != 1 || string(r.Events[0].Kv.Value) != "v" {
				t.Errorf("%s: %+v", name, r)
			}
		}
	}
}

// A watch that ends before it has a member lets the writes pass, even if nobody reads it.
func TestCancelledWatchDelaysNoWrite(t *testing.T) {
	t.Parallel()
	rt := router.New()
	defer rt.Close()
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(t.Context()))
	rt.Client().Watch(ctx, "k")
	rt.Put(lateMember{startReady(t, fastConfig(t)), nil})
	cancel()
	if _, err := rt.Client().Put(t.Context(), "k", "v"); err != nil {
		t.Error(err)
	}
}

// forEachTarget runs test with a router whose target is a member, and with one whose target is remote.
func forEachTarget(t *testing.T, test func(*testing.T, *router.Router)) {
	m := startReady(t, fastConfig(t))
	t.Run("member", func(t *testing.T) {
		rt := router.New()
		defer rt.Close()
		rt.Put(m)
		test(t, rt)
	})
	t.Run("proxy", func(t *testing.T) {
		rc, err := router.NewRemote(&singleRoute{dial: remoteSocketOf(t, m)})
		if err != nil {
			t.Fatal(err)
		}
		defer rc.Close() // last, or the open watches would resume on it
		rt := router.New()
		defer rt.Close()
		rt.PutRemote(rc)
		test(t, rt)
	})
}

func TestProgressReachesOneClient(t *testing.T) {
	t.Parallel()
	forEachTarget(t, func(t *testing.T, rt *router.Router) {
		ctx, a := t.Context(), rt.NewClient()
		second := clientv3.NewWatcher(rt.NewClient())
		defer second.Close()
		stream := clientv3.NewWatcher(rt.Client()) // as of a client of etcd.sock
		defer stream.Close()
		watchers := []clientv3.Watcher{a, rt.NewClient(), second, stream, rt.Client()}
		var watches []clientv3.WatchChan
		for _, w := range watchers {
			watches = append(watches, w.Watch(ctx, "k"))
		}
		for i, w := range watchers {
			if err := w.RequestProgress(ctx); err != nil {
				t.Fatal(err)
			}
			if r := nextResponse(t, watches[i]); !r.IsProgressNotify() {
				t.Fatalf("client %d: %+v", i, r)
			}
			if _, err := a.Put(ctx, "k", "v"); err != nil {
				t.Fatal(err)
			}
			for j, watch := range watches {
				for r := nextResponse(t, watch); len(r.Events) == 0; r = nextResponse(t, watch) {
					if j > i { // on a proxy node, one that has ever asked also gets the periodic progress
						t.Errorf("client %d got the progress of client %d", j, i)
					}
				}
			}
		}
	})
}

func TestCloseEndsStreamsOfClient(t *testing.T) {
	t.Parallel()
	forEachTarget(t, func(t *testing.T, rt *router.Router) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		c := rt.NewClient()
		watch, watchErr := pb.NewWatchClient(c.ActiveConnection()).Watch(ctx)
		renewals, renewErr := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
		if err := errors.Join(watchErr, renewErr); err != nil {
			t.Fatal(err)
		}
		c.Close()
		_, watchErr = watch.Recv()
		_, renewErr = renewals.Recv()
		if watchErr == nil || renewErr == nil || ctx.Err() != nil {
			t.Errorf("the streams outlive their client: %v, %v", watchErr, renewErr)
		}
	})
}

// The empty responses that follow the Close of another namespace report true progress.
func TestNamespaceCloseKeepsHeaders(t *testing.T) {
	t.Parallel()
	m, ctx := startReady(t, fastConfig(t)), t.Context()
	rt := router.New()
	defer rt.Close()
	rt.Put(m)
	c := rt.Client()
	put, err := c.Put(ctx, "shop/a", "v")
	if err != nil {
		t.Fatal(err)
	}
	shop := namespace.NewWatcher(c.Watcher, "shop/")
	quiet, past := shop.Watch(ctx, "a"), shop.Watch(ctx, "a", clientv3.WithRev(put.Header.Revision))
	namespace.NewWatcher(c.Watcher, "mail/").Close()
	if r := nextResponse(t, quiet); r.Created || r.Header.GetRevision() != put.Header.Revision || r.Header.GetMemberId() != m.Status().ID {
		t.Errorf("the quiet watch got %+v", r)
	}
	for r := nextResponse(t, past); len(r.Events) == 0; r = nextResponse(t, past) {
		if r.Header.GetRevision() >= put.Header.Revision {
			t.Fatalf("progress overtakes an event: %+v", r)
		}
	}
}
