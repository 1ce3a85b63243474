// Package libraries tests the recipes of docs/etcd-libraries.md. It is a module of its own, so that Quorate's users do
// not inherit these dependencies.
package libraries

import (
	"context"
	"net"
	"slices"
	"strconv"
	"testing"
	"time"

	kitetcd "github.com/go-kit/kit/sd/etcdv3"
	kvetcd "github.com/kvtools/etcdv3"
	"go.etcd.io/etcd/client/v3/namespace"
	"go.etcd.io/etcd/client/v3/naming/endpoints"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func addEndpoint(ctx context.Context, n *node.Node) error {
	client, err := n.NewEtcdClient()
	if err != nil {
		return err
	}
	defer client.Close()

	client.KV = namespace.NewKV(client.KV, "shop/")
	client.Watcher = namespace.NewWatcher(client.Watcher, "shop/")
	client.Lease = namespace.NewLease(client.Lease, "shop/")

	manager, err := endpoints.NewManager(client, "mail")
	if err != nil {
		return err
	}
	return manager.AddEndpoint(ctx, "mail/1", endpoints.Endpoint{Addr: "127.0.0.1:25"})
}

func TestPrefixedClient(t *testing.T) {
	n := nodetest.New(t)
	check(t, addEndpoint(t.Context(), n))
	got, err := n.Etcd().Get(t.Context(), "shop/mail/1")
	check(t, err)
	if got.Count != 1 {
		t.Error("the endpoint is not under the prefix")
	}
}

func TestGoKitOnSocket(t *testing.T) {
	ctx := t.Context()
	n := nodetest.New(t) // waits for Ready
	registry, err := kitetcd.NewClient(ctx, n.Etcd().Endpoints(), kitetcd.ClientOptions{})
	check(t, err)
	watcher, err := kitetcd.NewClient(ctx, n.Etcd().Endpoints(), kitetcd.ClientOptions{}) // Register ends the watch of its own client
	check(t, err)
	changed := make(chan struct{}, 10)
	go watcher.WatchPrefix("/mail/", changed)
	expect := func(want ...string) {
		t.Helper()
		<-changed
		got, err := registry.GetEntries("/mail/")
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("the instances are %q, %v; want %q", got, err, want)
		}
	}
	expect()
	service := kitetcd.Service{Key: "/mail/1", Value: "127.0.0.1:25"}
	check(t, registry.Register(service))
	expect(service.Value)
	check(t, registry.Deregister(service))
	expect()
}

func TestKVToolsOnPort(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	port := free.Addr().(*net.TCPAddr).Port
	check(t, free.Close())

	var cfg node.Config
	cfg.Apps = []node.App{{Name: "shop", Port: port}}
	nodetest.New(t, cfg)
	store, err := kvetcd.New(ctx, []string{"127.0.0.1:" + strconv.Itoa(port)}, nil)
	check(t, err)
	defer store.Close()

	check(t, store.Put(ctx, "colour", []byte("red"), nil))
	pair, err := store.Get(ctx, "colour", nil)
	check(t, err)
	if string(pair.Value) != "red" {
		t.Errorf("read %q", pair.Value)
	}
	lock, err := store.NewLock(ctx, "migrate", nil)
	check(t, err)
	_, err = lock.Lock(ctx)
	check(t, err)
	check(t, lock.Unlock(ctx))
}
