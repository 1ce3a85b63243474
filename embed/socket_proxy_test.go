package embed_test

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/testenv"
)

// When a proxy node gets its own member, socket clients keep their leases through remote members until it has had a
// quorum.
func TestSocketProxy(t *testing.T) {
	t.Parallel()
	rc, err := router.NewRemote(&singleRoute{dial: remoteSocketOf(t, startReady(t, fastConfig(t)))})
	if err != nil {
		t.Fatal(err)
	}
	rt := router.New()
	t.Cleanup(func() { rt.Close(); rc.Close() })
	rt.PutRemote(rc)
	own := fastConfig(t)
	own.Socket = filepath.Join(testenv.ShortDir(t), "s")
	own.InitialCluster = map[string]string{own.Name: own.PeerURL, "b": freeURL(t), "c": freeURL(t)} // b and c never start
	own.Meanwhile = rt
	start(t, own)
	c := dial(t, own.Socket)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	watch := c.Watch(ctx, "k")
	l, err := c.Grant(ctx, 60)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Put(ctx, "k", "v", clientv3.WithLease(l.ID)); err != nil {
		t.Fatal(err)
	}
	if r := <-watch; r.Err() != nil || len(r.Events) != 1 {
		t.Errorf("watch response: %v, %v", r.Events, r.Err())
	}
	if _, err := c.KeepAliveOnce(ctx, l.ID); err != nil {
		t.Error(err)
	}
	if r, err := c.Get(ctx, "k", clientv3.WithSerializable()); err != nil || len(r.Kvs) != 1 {
		t.Errorf("Get returned %v, %v", r, err)
	}
}
