package embed_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/testenv"
)

// leaderRoute reads from one member, and writes to the leader.
type leaderRoute struct {
	singleRoute
	members map[uint64]func(context.Context) (net.Conn, error)
}

func (r *leaderRoute) Lead(ctx context.Context, ask leaderQuery) (net.Conn, error) {
	id, err := ask(ctx)
	if r.members[id] == nil {
		return nil, errors.Join(errors.New("no leader is known"), err)
	}
	return r.members[id](ctx)
}

// proxyClient returns the client of a proxy node that reads from upstream.
func proxyClient(t *testing.T, ms []*embed.Member, upstream *embed.Member) *clientv3.Client {
	route := &leaderRoute{members: map[uint64]func(context.Context) (net.Conn, error){}}
	for _, m := range ms {
		route.members[m.Status().ID] = remoteSocketOf(t, m)
	}
	route.dial = route.members[upstream.Status().ID]
	rc, err := router.NewRemote(route)
	if err != nil {
		t.Fatal(err)
	}
	rt := router.New()
	rt.PutRemote(rc)
	t.Cleanup(func() { rt.Close(); rc.Close() })
	return rt.Client()
}

func socketClient(t *testing.T, m *embed.Member) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: m.Client().Endpoints(), Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// callsUntilStopped makes calls that clientv3 does not retry, without a pause. Each one must succeed.
func callsUntilStopped(t *testing.T, path string, c *clientv3.Client) (succeeded *atomic.Int64, stop func()) {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(t.Context()))
	put := func() error { _, err := c.Put(ctx, path, "v"); return err }
	read := func() error { _, err := c.Txn(ctx).Then(clientv3.OpGet(path)).Commit(); return err }
	watch := func() error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		created := <-c.Watch(ctx, "quiet", clientv3.WithCreatedNotify())
		return created.Err()
	}
	succeeded = new(atomic.Int64)
	var wg sync.WaitGroup
	for i, call := range []func() error{put, put, put, put, read, watch} {
		wg.Go(func() {
			for {
				err := call()
				if ctx.Err() != nil {
					return
				}
				if err != nil {
					t.Errorf("%s, caller %d: %v", path, i, err)
					return
				}
				if i == 0 {
					succeeded.Add(1)
				}
				time.Sleep(100 * time.Microsecond)
			}
		})
	}
	return succeeded, func() { cancel(); wg.Wait() }
}

// No call fails on other members, their sockets or proxy nodes while a healthy leader transfers its leadership.
func TestHandoverFailsNoCall(t *testing.T) {
	testenv.Long(t)
	ms := startCluster(t, 3, func(c *embed.Config) { c.Socket = filepath.Join(testenv.ShortDir(t), "s") })
	last := leader(t, ms) // it leads again after two transfers, and then stops
	rest := without(ms, last)
	clients := map[string]*clientv3.Client{"in process": rest[0].Client(), "socket": socketClient(t, rest[1]), "proxy": proxyClient(t, ms, rest[0])}
	var counts []*atomic.Int64
	for path, c := range clients {
		succeeded, stop := callsUntilStopped(t, path, c)
		defer stop()
		counts = append(counts, succeeded)
	}
	awaitWrites := func() {
		for _, n := range counts {
			before := n.Load()
			eventually(t, "writes succeed", func() bool { return n.Load() > before+5 || t.Failed() })
		}
	}
	for _, next := range []*embed.Member{rest[0], last} {
		awaitWrites()
		if err := leader(t, ms).TransferLeadership(t.Context(), next.Status().ID); err != nil {
			t.Fatal(err)
		}
	}
	awaitWrites()
	stop(t, last)
	awaitWrites()
}

// announceHandover acts as the leader of that term does before its transfer.
func announceHandover(t *testing.T, m *embed.Member, term uint64) {
	t.Helper()
	if status := m.ServePeerRequest(fmt.Sprint("/quorate/handover?term=", term)); status != http.StatusNoContent {
		t.Fatalf("the response is %d", status)
	}
}

// If the transfer never comes, writes wait for one election timeout. Reads and renewals do not wait.
func TestHandoverDelaysOnlyWrites(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	ms := startCluster(t, 3)
	l, ctx := leader(t, ms), t.Context()
	for path, c := range map[string]*clientv3.Client{"in process": l.Client(), "proxy": proxyClient(t, ms, l)} {
		lease, err := c.Grant(ctx, 60)
		if err != nil {
			t.Fatal(err)
		}
		announceHandover(t, l, l.Status().Term-1)
		if l.DelaysWrites() {
			t.Fatal("a former leader delays writes")
		}
		eventually(t, path+": a read and a renewal pass a delayed write", func() bool { // a busy machine may miss the delay
			announceHandover(t, l, l.Status().Term)
			written := make(chan error, 1)
			go func() { _, err := c.Put(ctx, "k", "v"); written <- err }()
			time.Sleep(100 * time.Millisecond)
			_, readErr := c.Get(ctx, "k")
			_, renewErr := c.KeepAliveOnce(ctx, lease.ID)
			passed := len(written) == 0 && l.DelaysWrites()
			eventually(t, "the delay ends", func() bool { return !l.DelaysWrites() })
			if err := errors.Join(readErr, renewErr, <-written); err != nil {
				t.Fatal(err)
			}
			return passed
		})
	}
}

// An unfit leader steps down without waiting for the writes in flight.
func TestUnfitLeaderDelaysNoWrite(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	ms := startCluster(t, 3)
	l := leader(t, ms)
	rest := without(ms, l)
	defer rest[0].BeginEndlessWrite()() // a handover would wait for it
	eventually(t, "another member leads", func() bool {
		l.RequestStepDown("a test asks for it")
		if l.DelaysWrites() {
			t.Fatal("writes are delayed")
		}
		return l.Status().Leader != l.Status().ID
	})
}

// A member whose writes never return does not keep the leader from transferring its leadership, and stopping.
func TestHandoverWithSlowMember(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	ms := startCluster(t, 3)
	l := leader(t, ms)
	rest := without(ms, l)
	defer rest[0].BeginEndlessWrite()()
	stop(t, l)
	if next := l.Status().Leader; next != rest[1].Status().ID {
		t.Errorf("the leader is %x, not the member that has responded", next)
	}
}

// A follower that could not keep a quorum without the leader is no successor.
func TestIsolatedFollower(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	ms := startCluster(t, 5)
	rest := without(ms, leader(t, ms))
	stop(t, rest[3])
	eventually(t, "three followers are a quorum", func() bool { return !rest[0].IsIsolated() })
	stop(t, rest[2])
	eventually(t, "two are none", rest[0].IsIsolated)
}
