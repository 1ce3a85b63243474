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

// clientv3.WithRequireLeader ends calls and streams for want of a leader, in process as on
// the socket. What does not ask for that goes on.
func TestRequireLeader(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ms := startCluster(t, 2, func(c *embed.Config) { c.Socket = testenv.ShortDir(t) + "/s" })
	m := without(ms, leader(t, ms))[0]
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	led := clientv3.WithRequireLeader(ctx)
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
		o := open{watch: c.Watch(led, "k", clientv3.WithCreatedNotify())}
		<-o.watch
		o.alive, _ = c.KeepAlive(led, l.ID)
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
			t.Errorf("in process: a put that requires no leader ended with %v", err)
		}
	})
	for name, c := range clients {
		all.Go(func() {
			if r := <-streams[name].watch; !errors.Is(r.Err(), rpctypes.ErrNoLeader) {
				t.Errorf("%s: the watch ended with %v", name, r.Err())
			}
			for range streams[name].alive { // ends
			}
			select {
			case _, ok := <-streams[name].free:
				if !ok {
					t.Errorf("%s: a keep-alive that requires no leader ended", name)
				}
			default:
			}
			if _, err := c.Get(ctx, "k", clientv3.WithSerializable()); err != nil {
				t.Errorf("%s: a read that needs no leader: %v", name, err)
			}
			for call, do := range map[string]func() error{
				"put":                  func() error { _, err := c.Put(led, "k", "v"); return err },
				"serializable read":    func() error { _, err := c.Get(led, "k", clientv3.WithSerializable()); return err },
				"read":                 func() error { _, err := c.Get(led, "k"); return err },
				"grant":                func() error { _, err := c.Grant(led, 5); return err },
				"members":              func() error { _, err := c.MemberList(led); return err },
				"put by a made client": func() error { _, err := clientv3.NewKV(c).Put(led, "k", "v"); return err },
			} {
				all.Go(func() {
					began := time.Now()
					if err := do(); !errors.Is(err, rpctypes.ErrNoLeader) {
						t.Errorf("%s: %s ended with %v after %v", name, call, err, time.Since(began))
					}
				})
			}
		})
	}
}
