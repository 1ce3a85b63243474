package node

import (
	"context"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wait"
)

// A node frees the space of old messages that no publisher drops, also in its applications.
func TestQuietTopicsAreTrimmed(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	n, err := Start(ctx, Config{DataDir: dir, Apps: []App{{Name: "shop"}}, EtcdConfig: func(c *embed.EtcdConfig) { c.UnsafeNoFsync = true }})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	var trimming sync.WaitGroup
	defer trimming.Wait()
	defer cancel()
	trimming.Go(func() { n.core.Clients.TrimTopics(ctx, 20*time.Millisecond, n.core.Status) })
	shop, err := Dial(ctx, n.AppSocket("shop"))
	if err != nil {
		t.Fatal(err)
	}
	defer shop.Close(ctx)
	for _, c := range []*clientv3.Client{n.Etcd(), shop.Etcd()} {
		const key = "/quorate/v1/topic/quiet/log/m1"
		if _, err := c.Put(ctx, key, "{\"v\":1,\"at\":1000}\n\"old\""); err != nil {
			t.Fatal(err)
		}
		for ; ; wait.Sleep(ctx, 10*time.Millisecond) {
			if r, err := c.Get(ctx, key); err != nil {
				t.Fatalf("the old message stays: %v", err)
			} else if r.Count == 0 {
				break
			}
		}
	}
}
