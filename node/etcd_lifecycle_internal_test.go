package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/recipes"
)

func orPanic[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// TestEtcdClientLifecycle checks how each lifecycle step of node a affects its clients' watches, sessions and
// endpoints.
func TestEtcdClientLifecycle(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	invite := func(t *testing.T, a, _ *testNode) { a.invite(t) }
	accept := func(t *testing.T, a, b *testNode) {
		a.accept(t, b.invite(t).Link)
		a.awaitRoles(t, 1, 1)
	}
	check := func(t *testing.T, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	secret := NewSecret()
	for _, c := range []struct {
		name        string
		setup, step func(t *testing.T, a, b *testNode)
		unformed    bool  // there is no cluster before the step
		watchErr    error // nil if watches and sessions continue; otherwise sessions end too
	}{
		{name: "cluster forms", unformed: true,
			setup: func(t *testing.T, a, b *testNode) {
				a.pairByFile(t, datadir.Paired{Cluster: "boxes", Secret: secret, Join: []string{b.gossipAddr()}, ResetPending: true})
			},
			step: func(t *testing.T, _, b *testNode) { b.pairByFile(t, datadir.Paired{Cluster: "boxes", Secret: secret}) }},
		{name: "Invite", step: func(t *testing.T, a, b *testNode) { accept(t, b, a) }},
		{name: "address change", setup: invite, step: func(t *testing.T, a, _ *testNode) {
			check(t, a.core.Change(longContext(t), env.Change{Why: "a test", Apply: func(context.Context) error {
				a.hook.PairedListen = newLoopback()
				return nil
			}}))
		}},
		{name: "Leave and Join", setup: accept, step: func(t *testing.T, a, b *testNode) {
			check(t, a.Leave(longContext(t)))
			b.put(t, "/w/while-away", "")
			check(t, a.Join(longContext(t)))
		}},
		{name: "Unpair with own data", setup: invite, step: func(t *testing.T, a, _ *testNode) { check(t, a.Unpair(longContext(t))) }},
		{name: "Accept", step: accept, watchErr: rpctypes.ErrCompacted},
		{name: "Restore", watchErr: rpctypes.ErrCompacted, step: func(t *testing.T, a, _ *testNode) {
			orPanic(a.Restore(longContext(t), orPanic(a.SaveSnapshot(longContext(t))).Path, RestoreOptions{NoWait: true}))
		}},
		{name: "TakeOver", setup: accept, watchErr: rpctypes.ErrCompacted, step: func(t *testing.T, a, b *testNode) {
			a.await(t, "its stored membership", func() bool { return a.core.Cluster().Driver.Status().State.Member })
			check(t, b.Close())
			a.takeOverNow(t, "b")
		}},
		{name: "Close", watchErr: rpctypes.ErrStopped, step: func(t *testing.T, a, _ *testNode) { check(t, a.Close()) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			ctx := longContext(t)
			a, b := newTestNode(t, "a"), newTestNode(t, "b")
			if c.setup != nil {
				c.setup(t, a, b)
			}
			users := []*etcdUser{{name: "shared", client: a.Etcd()}, {name: "independent", client: orPanic(a.NewEtcdClient())}}
			if !c.unformed && c.watchErr != rpctypes.ErrStopped { // a client on the socket waits for the node
				dialled := orPanic(Dial(ctx, a.Socket()))
				defer dialled.Close(ctx)
				users = append(users, &etcdUser{name: "socket", client: dialled.Etcd()})
			}
			if !c.unformed {
				a.put(t, "other", "")
			}
			for _, u := range users {
				u.checkEndpoints(t, a)
				u.watch = u.client.Watch(ctx, "/w/", clientv3.WithPrefix())
				if !c.unformed {
					u.session = orPanic(concurrency.NewSession(u.client, concurrency.WithTTL(3600)))
					defer u.session.Orphan()
				}
			}
			if c.watchErr == nil && !c.unformed {
				for i := range 5 { // unread, so the step finds responses in each buffer
					a.put(t, fmt.Sprint("/w/", i), "")
				}
			}
			c.step(t, a, b)
			if c.watchErr == nil {
				check(t, a.Ready(ctx))
				a.put(t, "/w/last", "")
			}
			for _, u := range users {
				u.checkEndpoints(t, a)
				if c.watchErr == nil {
					u.checkContinues(ctx, t)
				} else {
					u.checkEnded(ctx, t, c.watchErr)
				}
			}
		})
	}
}

// An idle watch must resume at the current revision, because that of its last event may have been compacted.
func TestIdleWatchSurvivesRestart(t *testing.T) {
	testenv.Long(t)
	afterStartAndDial(t, func(t *testing.T, b *testNode, c *recipes.Client) {
		ctx := longContext(t)
		b.put(t, "other", "")
		watch := c.Etcd().Watch(clientv3.WithRequireLeader(ctx), "k")
		b.put(t, "other", "")
		b.put(t, "other", "")
		orPanic(b.Etcd().Compact(ctx, orPanic(b.Etcd().Get(ctx, "other")).Header.Revision))
		b.invite(t)
		b.put(t, "k", "")
		for r := range watch {
			if r.Err() != nil {
				t.Fatal(r.Err())
			}
			if len(r.Events) > 0 {
				return
			}
		}
		t.Error("the watch has ended")
	})
}

func TestAppWatchEndsAtAccept(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := longContext(t)
	a, b := newTestNode(t, "a"), newTestNode(t, "b")
	a.Close()
	a.cfg.Apps = []App{{Name: "shop"}}
	a.start(t)
	c := orPanic(Dial(ctx, a.AppSocket("shop")))
	defer c.Close(ctx)
	orPanic(c.Etcd().Put(ctx, "k", ""))
	watch := c.Etcd().Watch(ctx, "k")
	a.accept(t, b.invite(t).Link)
	if r := <-watch; !errors.Is(r.Err(), rpctypes.ErrCompacted) {
		t.Errorf("the watch delivers %+v", r)
	}
}

// An etcdUser stands for a library that uses one client.
type etcdUser struct {
	name    string
	client  *clientv3.Client
	watch   clientv3.WatchChan
	session *concurrency.Session
}

func (u *etcdUser) checkEndpoints(t *testing.T, b *testNode) {
	if got := u.client.Endpoints(); !slices.Equal(got, []string{"unix://" + b.core.Sockets.Etcd}) {
		t.Errorf("%s: the endpoints are %q", u.name, got)
	}
}

func (u *etcdUser) checkContinues(ctx context.Context, t *testing.T) {
	versions := map[string]int64{}
	for _, kv := range orPanic(u.client.Get(ctx, "/w/", clientv3.WithPrefix())).Kvs {
		for versions[string(kv.Key)] < kv.Version {
			r, open := <-u.watch
			if !open || r.Err() != nil {
				t.Fatalf("%s: the watch has ended after %v: %v", u.name, versions, r.Err())
			}
			for _, e := range r.Events {
				versions[string(e.Kv.Key)]++
				if versions[string(e.Kv.Key)] != e.Kv.Version {
					t.Errorf("%s: a gap or a duplicate at %v", u.name, e.Kv)
				}
			}
		}
	}
	if u.session == nil {
		return
	}
	if orPanic(u.client.TimeToLive(ctx, u.session.Lease())).TTL <= 0 || wait.Closed(u.session.Done()) {
		t.Errorf("%s: the session has ended", u.name)
	}
}

func (u *etcdUser) checkEnded(ctx context.Context, t *testing.T, want error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var r clientv3.WatchResponse
	var open bool
	select {
	case r, open = <-u.watch:
	case <-ctx.Done():
		t.Fatalf("%s: the watch continues", u.name)
	}
	closedWithNode := !open && u.name == "independent" && want == rpctypes.ErrStopped
	if !errors.Is(r.Err(), want) && !closedWithNode {
		t.Errorf("%s: the watch delivers %+v, want %v", u.name, r, want)
	}
	if u.name == "socket" { // its session ends at the next renewal
		if _, err := u.client.KeepAliveOnce(ctx, u.session.Lease()); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			t.Errorf("%s: a renewal returns %v", u.name, err)
		}
		return
	}
	select {
	case <-u.session.Done():
	case <-ctx.Done():
		t.Fatalf("%s: the session continues", u.name)
	}
}
