package files_test

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// TestFilesCluster is a single scenario, since a cluster takes seconds to form.
func TestFilesCluster(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	m := nodetest.Cluster(t, 3, node.Config{}, node.Config{}, node.Config{Files: node.FilesConfig{Space: 1 << 20}})
	n1 := m.Node(0)
	n2 := m.Node(1)
	n3 := m.Node(2)

	// No machine has registered yet. The first put must not conclude that its node is the only one.
	first := put(t, n1, "one", recipes.PutOptions{Copies: 3})
	for _, n := range m.Nodes() {
		if got := readText(filepath.Join(n.DataDir(), "files/x", filepath.Base(first.Dir))); got != "one" {
			t.Fatalf("the version is committed, and %s has %q", n.Status().Name, got)
		}
	}

	var both sync.WaitGroup
	for i, n := range []*node.Node{n1, n2} {
		dir, ctx := dirWithText(t, fmt.Sprint("at once ", i)), testContext(t)
		both.Go(func() {
			if _, err := n.Files("x").Put(ctx, dir); err != nil {
				t.Error(err)
			}
		})
	}
	both.Wait()
	if info(t, n1).Number != 3 {
		t.Fatalf("two puts at once have made %+v", info(t, n1))
	}

	// A machine without free space keeps its version, and says so.
	put(t, n2, "small")
	awaitText(t, "small", n3)
	large := strings.Repeat("large", 1<<19)
	put(t, n1, large, recipes.PutOptions{Copies: 3})
	awaitText(t, large, n1, n2)
	eventually(t, "n3 says why", func() bool {
		in := info(t, n1)
		return hasProblem(n3, "files-behind") && len(in.Machines) == 3 &&
			strings.Contains(in.Machines[2].Why, "not enough space") && in.Machines[2].Number == 4 && in.Machines[0].Current
	})
	awaitText(t, "small", n3)
	for name, n := range map[string]*node.Node{"version": n1, "size_bytes": n1, "sent_bytes_total": n1, "received_bytes_total": n2, "behind": n3} {
		scraped, registry := httptest.NewRecorder(), prometheus.NewRegistry()
		registry.MustRegister(n.Collector())
		promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(scraped, httptest.NewRequest("GET", "http://localhost/metrics", nil))
		if !regexp.MustCompile(`\nquorate_files_` + name + `\S* [1-9]`).Match(scraped.Body.Bytes()) {
			t.Errorf("quorate_files_%s has not moved", name)
		}
	}

	// A new node gets the files although their source is dead. A client gets them once it follows, and can put.
	m.Kill(0)
	n4 := m.Node(m.Add())
	awaitText(t, large, n4)
	cfg := m.Config(1)
	client, err := node.Start(testContext(t), node.Config{Name: "laptop", Client: true, Cluster: cfg.Cluster, Join: cfg.Join, Secret: cfg.Secret})
	must(t, err)
	defer client.Close()
	if v := follow(t, client)(nil); readText(v.Dir) != large {
		t.Errorf("the client follows %+v", v)
	}
	if v := put(t, client, "from afar"); v.By != "laptop" ||
		slices.ContainsFunc(info(t, n2).Machines, func(m recipes.FilesMachine) bool { return m.Name == "laptop" }) {
		t.Errorf("the client has put %+v", info(t, n2))
	}
	awaitText(t, "from afar", n2, n3, n4, client)
	if hasProblem(n3, "files-behind") {
		t.Error("n3 still says that it is behind")
	}
	awaitText(t, "from afar", m.Restart(0))
}

// Two applications and the node each have their own files named x.
func TestFilesOfApplications(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cfg := node.Config{Apps: []node.App{{Name: "shop", Files: 1 << 20}, {Name: "blog", Files: 1 << 20}, {Name: "none"}}}
	m := nodetest.Cluster(t, 2, cfg)
	n1 := m.Node(0)
	n2 := m.Node(1)
	ctx := testContext(t)
	as := func(n *node.Node, app string) *recipes.Client {
		c, err := node.Dial(ctx, n.AppSocket(app))
		must(t, err)
		t.Cleanup(func() { c.Close(context.Background()) })
		return c
	}
	own := put(t, n1, "of the node")
	for _, app := range []string{"shop", "blog"} {
		c := as(n1, app)
		held, err := c.Mutex("builder").Lock(ctx)
		must(t, err)
		put(t, c, app, recipes.PutOptions{Guard: held})
		if v := follow(t, as(n2, app))(nil); v.Number != 1 || readText(v.Dir) != app || !strings.Contains(v.Dir, "/files/@"+app+"/x/") {
			t.Errorf("%s follows %+v", app, v)
		}
	}
	awaitText(t, "of the node", n1, n2)
	n3 := m.Node(m.Add(cfg))
	must(t, n3.Settled(ctx))
	if readText(filepath.Join(n3.DataDir(), "files/@blog/x/current")) != "blog" {
		t.Error("a new machine is settled without the files of an application")
	}
	shop := as(n1, "shop")
	if _, err := shop.Files("x").Put(ctx, dirWithText(t, strings.Repeat("x", 2<<20))); !errors.Is(err, recipes.ErrNoRoom) {
		t.Errorf("more than its files may take: %v", err)
	}
	if _, err := as(n1, "none").Files("x").Put(ctx, dirWithText(t, "a")); !errors.Is(err, recipes.ErrNoRoom) {
		t.Errorf("an application without files: %v", err)
	}
	keys, err := shop.Etcd().Get(ctx, filekeys.InventoryPrefix, clientv3.WithPrefix())
	must(t, err)
	if len(keys.Kvs) == 0 || strings.Contains(fmt.Sprint(keys.Kvs), "127.0.0.1") {
		t.Errorf("an application learns the addresses of nodes: %v", keys.Kvs)
	}

	// An application can forge its own current record, but gains no access to other files that way.
	_, err = shop.Etcd().Put(ctx, filekeys.CurrentKey("x"), filekeys.Encode(filekeys.Record{V: 1, Number: 9, Sum: filepath.Base(own.Dir)}))
	must(t, err)
	if v := put(t, shop, "again"); v.Number != 10 || readText(filepath.Join(filepath.Dir(v.Dir), filepath.Base(own.Dir))) != "" {
		t.Errorf("it has the files of the node, or has put %+v", v)
	}
}
