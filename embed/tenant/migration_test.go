package tenant_test

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/tenant"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
)

// putWhenServed puts a key as soon as the application is served, and returns the revision; 0 if ctx is done first.
func putWhenServed(ctx context.Context, conn *grpc.ClientConn) int64 {
	for ok := true; ok; ok = wait.Sleep(ctx, 10*time.Millisecond) {
		if resp, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")}); err == nil {
			return resp.Header.Revision
		}
	}
	return 0
}

func waitsForImport(n *node.Node) bool {
	return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return p.Code == "app-moving" })
}

// A migrating application accepts no write until its cluster has the "begun" record, which is permanent.
func TestMigration(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx, cfg := testContext(t), importConfig(t)
	cfg.Apps = []node.App{{Name: "patroni", Moving: true}, {Name: "shop"}}
	n := startOn(t, cfg)
	wrote, conn := make(chan int64, 1), connect(t, n, "patroni")
	go func() { wrote <- putWhenServed(ctx, conn) }()
	if putWhenServed(ctx, connect(t, n, "shop")) == 0 {
		t.Fatal("another application waits too")
	}
	for !waitsForImport(n) {
		if !wait.Sleep(ctx, 10*time.Millisecond) {
			t.Fatal("the status does not report that the application waits")
		}
	}
	before := must(n.SaveSnapshot(ctx))
	if err := n.BeginApp(ctx, "patorni"); !errors.Is(err, node.ErrApp) {
		t.Errorf("a misspelt name: %v", err)
	}
	check(node.Remote{Socket: n.Socket()}.BeginApp(ctx, "patroni"))
	recorded := func(when string) int64 {
		resp := must(n.Etcd().Get(ctx, "/quorate/v1/members/begun/patroni"))
		if resp.Count != 1 {
			t.Fatalf("no record %s", when)
		}
		return resp.Kvs[0].CreateRevision
	}
	if at, begun := <-wrote, recorded("after the command"); at <= begun {
		t.Errorf("a write at revision %d, and the wait ended at %d", at, begun)
	}
	check(n.RemoveApp(ctx, "patroni"))
	recorded("after the removal")
	must(n.Restore(ctx, before.Path, node.RestoreOptions{NoWait: true}))
	recorded("after the restore of an earlier snapshot")

	must(n.Etcd().Delete(ctx, tenant.BegunRoot+"patroni")) // as when a proxy node follows a new cluster
	for !waitsForImport(n) {
		if !wait.Sleep(ctx, 10*time.Millisecond) {
			t.Fatal("a cluster without the record is served")
		}
	}
}

func TestImportEndsWait(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx, dir := testContext(t), unpack(t, "testdata/etcd-3.4.tar.gz")
	for _, from := range []string{"data", "snapshot.db"} {
		cfg := importConfig(t)
		cfg.Apps[0].Moving = true
		must(node.Restore(ctx, cfg, filepath.Join(dir, from), node.RestoreOptions{App: "patroni", WithoutUsers: true, NoWait: true}))
		n := startOn(t, cfg)
		if must(n.Etcd().Get(ctx, tenant.BegunRoot+"patroni")).Count != 1 || putWhenServed(ctx, connect(t, n, "patroni")) == 0 || waitsForImport(n) {
			t.Errorf("the import of %s is not served", from)
		}
	}
}
