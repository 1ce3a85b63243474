package embed_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// With clientv3.WithRequireLeader, calls and streams fail when there is no leader, in process as on the socket. Others
// continue.
func TestRequireLeader(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ms := startCluster(t, 2, func(c *embed.Config) { c.Socket = testenv.ShortDir(t) + "/s" })
	m := without(ms, leader(t, ms))[0]
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	leaderCtx := clientv3.WithRequireLeader(ctx)
	clients := map[string]*clientv3.Client{"in process": m.Client(), "on the socket": dial(t, m.Client().Endpoints()[0][len("unix://"):])}
	type open struct {
		watch       clientv3.WatchChan
		alive, free <-chan *clientv3.LeaseKeepAliveResponse
	}
	streams := map[string]open{}
	for name, c := range clients {
		l, err := c.Grant(ctx, 600)
		if err != nil {
			t.Fatal(err)
		}
		o := open{watch: c.Watch(leaderCtx, "k", clientv3.WithCreatedNotify())}
		<-o.watch
		o.alive, _ = c.KeepAlive(leaderCtx, l.ID)
		o.free, _ = c.KeepAlive(ctx, l.ID)
		<-o.alive
		<-o.free
		streams[name] = o
	}
	stop(t, without(ms, m)[0])

	var all sync.WaitGroup
	defer all.Wait()
	all.Go(func() {
		if _, err := m.Client().Put(ctx, "k", "v"); !errors.Is(err, rpctypes.ErrTimeout) {
			t.Errorf("in process: a put that requires no leader returned %v", err)
		}
	})
	for name, c := range clients {
		all.Go(func() {
			if r := <-streams[name].watch; !errors.Is(r.Err(), rpctypes.ErrNoLeader) {
				t.Errorf("%s: the watch closed with %v", name, r.Err())
			}
			for range streams[name].alive { // until it is closed
			}
			select {
			case _, ok := <-streams[name].free:
				if !ok {
					t.Errorf("%s: a keep-alive that requires no leader was closed", name)
				}
			default:
			}
			if _, err := c.Get(ctx, "k", clientv3.WithSerializable()); err != nil {
				t.Errorf("%s: a read that needs no leader: %v", name, err)
			}
			for call, do := range map[string]func() error{
				"put":                  func() error { _, err := c.Put(leaderCtx, "k", "v"); return err },
				"serializable read":    func() error { _, err := c.Get(leaderCtx, "k", clientv3.WithSerializable()); return err },
				"read":                 func() error { _, err := c.Get(leaderCtx, "k"); return err },
				"grant":                func() error { _, err := c.Grant(leaderCtx, 5); return err },
				"members":              func() error { _, err := c.MemberList(leaderCtx); return err },
				"put by a made client": func() error { _, err := clientv3.NewKV(c).Put(leaderCtx, "k", "v"); return err },
			} {
				all.Go(func() {
					began := time.Now()
					if err := do(); !errors.Is(err, rpctypes.ErrNoLeader) {
						t.Errorf("%s: %s returned %v after %v", name, call, err, time.Since(began))
					}
				})
			}
		})
	}
}
