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

// A socket read that is waiting for the local member moves to remote members as soon as they serve the node.
func TestSocketReadsMove(t *testing.T) {
	t.Parallel()
	rc, err := router.NewRemote(&singleRoute{dial: remoteSocketOf(t, startReady(t, fastConfig(t)))})
	if err != nil {
		t.Fatal(err)
	}
	rt := router.New()
	t.Cleanup(func() { rt.Close(); rc.Close() })
	own := fastConfig(t)
	own.Socket, own.Meanwhile = filepath.Join(testenv.ShortDir(t), "s"), rt
	own.InitialCluster = map[string]string{own.Name: own.PeerURL, "b": freeURL(t)} // b never starts
	m := start(t, own)
	c := dial(t, own.Socket)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := c.Status(ctx, c.Endpoints()[0]); err != nil {
		t.Fatal(err)
	}
	read := make(chan error, 1)
	go func() { _, err := c.Get(ctx, "k"); read <- err }()
	for { // as the node does, since a read may begin during the move
		select {
		case err := <-read:
			if err != nil {
				t.Error(err)
			}
			return
		case <-time.After(100 * time.Millisecond):
			rt.PutRemote(rc)
			rt.Dismiss(m)
		}
	}
}

// A watch that requires a leader is not refused by a member that is about to have its first one.
func TestSocketWatchAwaitsFirstLeader(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	a, b := fastConfig(t), fastConfig(t)
	a.Socket, b.Name = filepath.Join(testenv.ShortDir(t), "s"), "b"
	a.Tick, a.Election = 200*time.Millisecond, 2*time.Second // the watch waits for five such timeouts
	a.InitialCluster = map[string]string{a.Name: a.PeerURL, b.Name: b.PeerURL}
	b.InitialCluster = a.InitialCluster
	start(t, a)
	c := dial(t, a.Socket)
	if _, err := c.Status(t.Context(), c.Endpoints()[0]); err != nil {
		t.Fatal(err)
	}
	first := make(chan error, 1)
	go func() {
		r := <-c.Watch(clientv3.WithRequireLeader(t.Context()), "k", clientv3.WithCreatedNotify())
		first <- r.Err()
	}()
	start(t, b)
	if err := <-first; err != nil {
		t.Error(err)
	}
}
