package embed_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/testenv"
)

// Services that clientv3 derives from an in-process client behave like the client's own.
func TestMadeOfClient(t *testing.T) {
	t.Parallel()
	rt := router.New()
	t.Cleanup(rt.Close)
	m := startReady(t, fastConfig(t))
	rt.Put(m)
	for who, c := range map[string]*clientv3.Client{"the member's client": m.Client(), "the seat's client": rt.Client()} {
		t.Run(who, func(t *testing.T) {
			ctx := t.Context()
			kv := clientv3.NewKV(c)
			leases := clientv3.NewLease(c)
			watcher := clientv3.NewWatcher(c)
			defer leases.Close()
			defer watcher.Close()
			l, err := leases.Grant(ctx, 60)
			if err != nil {
				t.Fatal(err)
			}
			watched := watcher.Watch(ctx, "made/", clientv3.WithPrefix(), clientv3.WithPrevKV())
			for _, v := range []string{"1", "2"} {
				if _, err := kv.Put(ctx, "made/a", v, clientv3.WithLease(l.ID)); err != nil {
					t.Fatal(err)
				}
			}
			var seen []*clientv3.Event
			for len(seen) < 2 {
				r := <-watched
				if r.Err() != nil {
					t.Fatal(r.Err())
				}
				seen = append(seen, r.Events...)
			}
			if e := seen[1]; string(e.Kv.Value) != "2" || string(e.PrevKv.GetValue()) != "1" {
				t.Errorf("watch event: %v", e)
			}
			if r, err := kv.Get(ctx, "made/a"); err != nil || string(r.Kvs[0].Value) != "2" || r.Kvs[0].Lease != int64(l.ID) {
				t.Errorf("get: %v, %v", r, err)
			}
			if alive, err := leases.KeepAlive(ctx, l.ID); err != nil || (<-alive).TTL != 60 {
				t.Errorf("keep-alive: %v", err)
			}
			if r, err := clientv3.NewCluster(c).MemberList(ctx); err != nil || len(r.Members) != 1 {
				t.Errorf("members: %v, %v", r, err)
			}
			if r, err := clientv3.NewMaintenance(c).Status(ctx, c.Endpoints()[0]); err != nil || r.Header.MemberId != m.Status().ID {
				t.Errorf("status: %v, %v", r, err)
			}
			if r, err := clientv3.NewAuth(c).AuthStatus(ctx); err != nil || r.Enabled {
				t.Errorf("auth: %v, %v", r, err)
			}
			if _, err := clientv3.NewAuth(c).AuthEnable(ctx); !errors.Is(err, embed.ErrAuthRefused) {
				t.Errorf("auth can be turned on: %v", err)
			}
			if _, err := kv.Get(ctx, ""); !errors.Is(err, rpctypes.ErrEmptyKey) {
				t.Errorf("get with an empty key: %v", err)
			}
			if _, err := leases.Revoke(ctx, l.ID); err != nil {
				t.Error(err)
			}
		})
	}
}

// A watch derived from an in-process client closes like the client's own: on cancellation, on compaction, and when the
// member stops.
func TestMadeWatchEnds(t *testing.T) {
	t.Parallel()
	m := startReady(t, fastConfig(t))
	c, ctx := m.Client(), t.Context()
	w := clientv3.NewWatcher(c)
	defer w.Close()
	for range 3 {
		if _, err := c.Put(ctx, "k", "v"); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.Compact(ctx, 3); err != nil {
		t.Fatal(err)
	}
	if r := <-w.Watch(ctx, "k", clientv3.WithRev(1)); r.CompactRevision != 3 || !errors.Is(r.Err(), rpctypes.ErrCompacted) {
		t.Errorf("watch of a compacted revision: %+v", r)
	}
	mine, cancel := context.WithCancel(ctx)
	ended := w.Watch(mine, "k")
	cancel()
	for r := range ended {
		if r.Err() != nil {
			t.Errorf("a cancelled watch ended with %v", r.Err())
		}
	}
	last := w.Watch(ctx, "k", clientv3.WithCreatedNotify())
	<-last
	stop(t, m)
	if r := <-last; !errors.Is(r.Err(), rpctypes.ErrStopped) {
		t.Errorf("the member stopped, and the watch ended with %v", r.Err())
	}
}

func TestGetStream(t *testing.T) {
	t.Parallel()
	m := startReady(t, fastConfig(t))
	c, ctx := m.Client(), t.Context()
	for i := range 30 { // etcd's first chunk has ten keys
		if _, err := c.Put(ctx, fmt.Sprintf("s/%02d", i), "v"); err != nil {
			t.Fatal(err)
		}
	}
	for name, kv := range map[string]clientv3.KV{"the client's own": c, "made of it": clientv3.NewKV(c)} {
		parts, err := kv.GetStream(ctx, "s/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err != nil {
			t.Fatal(err)
		}
		r, err := clientv3.GetStreamToGetResponse(parts)
		if err != nil || len(r.Kvs) != 30 || r.Count != 30 || string(r.Kvs[29].Key) != "s/29" || r.Header.Revision == 0 {
			t.Errorf("%s: %v, %v", name, r, err)
		}
		if parts, err = kv.GetStream(ctx, ""); err != nil {
			t.Errorf("%s: GetStream returned %v, want the error in the stream", name, err)
		} else if _, err := clientv3.GetStreamToGetResponse(parts); !errors.Is(err, rpctypes.ErrEmptyKey) {
			t.Errorf("%s: empty key: %v", name, err)
		}
	}
}

// Closing the process's shared client does not affect its other users.
func TestSharedClientIsClosed(t *testing.T) {
	t.Parallel()
	rt := router.New()
	t.Cleanup(rt.Close)
	rt.Put(startReady(t, fastConfig(t)))
	mine, ctx := rt.Client(), t.Context()
	l, err := mine.Grant(ctx, 60)
	if err != nil {
		t.Fatal(err)
	}
	before := mine.Watch(ctx, "k")
	if err := rt.Client().Close(); err != nil {
		t.Errorf("close: %v", err)
	}
	after := mine.Watch(ctx, "k")
	if _, err := mine.Put(ctx, "k", "v"); err != nil {
		t.Error(err)
	}
	for _, w := range []clientv3.WatchChan{before, after} {
		if r := <-w; len(r.Events) != 1 {
			t.Errorf("watch response: %+v", r)
		}
	}
	if alive, err := mine.KeepAlive(ctx, l.ID); err != nil || <-alive == nil {
		t.Errorf("keep-alive: %v", err)
	}
	s, err := concurrency.NewSession(rt.Client()) // which refuses a closed client
	if err != nil {
		t.Fatal(err)
	}
	s.Close()
}

// etcd's lock and election services leak nothing, on the socket or in process, even if a caller is still waiting.
func TestRecipesOfEtcd(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	cfg.Socket = testenv.ShortDir(t) + "/s"
	m := startReady(t, cfg)
	for i, c := range []*clientv3.Client{m.Client(), dial(t, cfg.Socket)} {
		ctx := t.Context()
		conn := c.ActiveConnection()
		name := []byte(fmt.Sprint("lock", i))
		election := []byte(fmt.Sprint("post", i))
		locks, elections := v3lockpb.NewLockClient(conn), v3electionpb.NewElectionClient(conn)
		held, err := locks.Lock(ctx, &v3lockpb.LockRequest{Name: name})
		if err != nil {
			t.Fatal(err)
		}
		waits := make(chan error, 1)
		go func() {
			_, err := locks.Lock(ctx, &v3lockpb.LockRequest{Name: name})
			waits <- err
		}()
		if _, err := locks.Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.Key}); err != nil {
			t.Fatal(err)
		}
		if err := <-waits; err != nil {
			t.Fatal(err)
		}
		go locks.Lock(context.Background(), &v3lockpb.LockRequest{Name: name}) // until the member stops
		won, err := elections.Campaign(ctx, &v3electionpb.CampaignRequest{Name: election, Value: []byte("me")})
		if err != nil {
			t.Fatal(err)
		}
		observed, err := elections.Observe(ctx, &v3electionpb.LeaderRequest{Name: election})
		if err != nil {
			t.Fatal(err)
		}
		if r, err := observed.Recv(); err != nil || string(r.Kv.Value) != "me" {
			t.Errorf("observed %v, %v", r, err)
		}
		if _, err := elections.Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: won.Leader, Value: []byte("still me")}); err != nil {
			t.Error(err)
		}
		if r, err := elections.Leader(ctx, &v3electionpb.LeaderRequest{Name: election}); err != nil || string(r.Kv.Value) != "still me" {
			t.Errorf("the leader is %v, %v", r, err)
		}
	}
	stop(t, m)
}
