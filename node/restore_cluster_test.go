package node_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

func keysBelow(ctx context.Context, t *testing.T, n *node.Node, prefix string, opts ...clientv3.OpOption) map[string]string {
	t.Helper()
	r, err := n.Etcd().Get(ctx, prefix, append(opts, clientv3.WithPrefix())...)
	if err != nil {
		t.Fatal(err)
	}
	keys := map[string]string{}
	for _, kv := range r.Kvs {
		keys[string(kv.Key)] = string(kv.Value)
	}
	return keys
}

// A running cluster is rolled back during concurrent writes. The change exceeds etcd's limits for one client request.
func TestRestoreInACluster(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3, node.Config{TTL: 2 * time.Minute, Timing: node.Timing{Tick: 100 * time.Millisecond, Election: 2 * time.Second}})
	ctx := testContext(t, 3*time.Minute)
	n, other := c.Node((c.Leader()+1)%3), c.Node(c.Leader())
	fill := func(from, to int, value string) {
		for ; from < to; from += 50 {
			var ops []clientv3.Op
			for i := from; i < from+50; i++ {
				ops = append(ops, clientv3.OpPut(fmt.Sprint("cfg/", i), value))
			}
			if _, err := other.Etcd().Txn(ctx).Then(ops...).Commit(); err != nil {
				t.Fatal(err)
			}
		}
	}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	limit, late := setting.New(other, "limit", 0), setting.New(other, "late", "default")
	jobs := recipes.NewQueue[int](other, "jobs")
	fill(0, 200, strings.Repeat("good", 3000))
	must(limit.Set(ctx, 5))
	good := keysBelow(ctx, t, n, "cfg/")
	saved, err := n.SaveSnapshot(ctx)
	must(nil, err)

	fill(0, 250, "bad")
	must(other.Etcd().Delete(ctx, "cfg/7"))
	must(limit.Set(ctx, 99))
	must(late.Set(ctx, "set"))
	must(jobs.Enqueue(ctx, 1))
	bad := keysBelow(ctx, t, n, "cfg/")
	held, err := other.Mutex("m").Lock(ctx)
	must(nil, err)
	session, err := concurrency.NewSession(other.Etcd(), concurrency.WithTTL(300))
	must(nil, err)
	defer session.Close()
	must(nil, concurrency.NewMutex(session, "stock").Lock(ctx))

	if plan, err := n.Restore(ctx, saved.Name, node.RestoreOptions{DryRun: true}); err != nil || plan.Keys != 250 ||
		plan.Settings != 2 || !maps.Equal(keysBelow(ctx, t, n, "cfg/"), bad) {
		t.Fatalf("dry run: %+v, %v", plan, err)
	}
	writing, stop := context.WithCancel(ctx)
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; writing.Err() == nil; i++ {
			other.Etcd().Put(writing, "busy", fmt.Sprint(i))
		}
	})
	result, err := n.Restore(ctx, saved.Name)
	stop()
	writer.Wait()
	must(nil, err)
	if got := keysBelow(ctx, t, other, "cfg/"); !maps.Equal(got, good) {
		t.Errorf("%d keys are there, and not the %d of the snapshot", len(got), len(good))
	}
	eventually(t, "the settings have their old values as new versions", other, func() bool {
		v, _ := limit.Now()
		return v.Value == 5 && v.Number == 3 && late.Load() == "default"
	})
	if info, err := jobs.Info(ctx); err != nil || info.Ready != 1 || !held.Valid() || len(keysBelow(ctx, t, n, "stock")) != 1 {
		t.Errorf("queue %+v, %v; the lock is valid: %v; etcd's lock: %v", info, err, held.Valid(), keysBelow(ctx, t, n, "stock"))
	}

	// The undo has the writer's last value before the transaction.
	_, revision, _ := strings.Cut(result.Kept, "@")
	at, err := strconv.ParseInt(revision, 10, 64)
	if err != nil {
		t.Fatalf("the undo is %q", result.Kept)
	}
	must(n.Restore(ctx, result.Kept))
	if !maps.Equal(keysBelow(ctx, t, other, "cfg/"), bad) {
		t.Error("the undo did not bring the keys back")
	}
	if then, err := n.Etcd().Get(ctx, "busy", clientv3.WithRev(at)); err == nil && len(then.Kvs) > 0 &&
		keysBelow(ctx, t, n, "busy")["busy"] != string(then.Kvs[0].Value) {
		t.Errorf("the undo has %v, and the store had %s", keysBelow(ctx, t, n, "busy"), then.Kvs[0].Value)
	}
	eventually(t, "the undo brings the settings back", other, func() bool { return limit.Load() == 99 && late.Load() == "set" })
	if again, err := n.Restore(ctx, result.Kept); err != nil || again.Keys+again.Settings != 0 || again.Kept != "" {
		t.Errorf("the same again: %+v, %v", again, err)
	}
	if _, err := n.Restore(ctx, saved.Name+"@999999999"); !errors.Is(err, node.ErrSnapshot) {
		t.Errorf("a revision that the file lacks: %v", err)
	}
}
