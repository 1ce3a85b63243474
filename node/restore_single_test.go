package node_test

import (
	"testing"
	"time"

	"github.com/quorate/quorate/internal/plainkeys"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/internal/env/envtest"
)

// On a single node, only names and NAME@REVISION select the transaction, whether or not a lock is held.
func TestProcedureFollowsFromCommand(t *testing.T) {
	t.Parallel()
	cfg := node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: noFsync, TTL: time.Hour}
	n, ctx := start(t, cfg), testContext(t, time.Minute)
	store(t, n, "k", "good")
	saved := must(n.SaveSnapshot(ctx))
	store(t, n, "k", "bad")
	held := must(n.Mutex("m").Lock(ctx))
	if plan := must(n.Restore(ctx, saved.Name, node.RestoreOptions{DryRun: true})); plan.Spared != "" || plan.Wait != time.Hour {
		t.Errorf("a whole restore beside a lock: %+v", plan)
	}
	named := must(n.Restore(ctx, saved.Name, node.RestoreOptions{Only: &node.Selection{Keys: []string{"k"}}}))
	if held.Err() != nil || value(t, n, "k") != "good" {
		t.Errorf("%+v: the lock reports %v, and k is %q", named, held.Err(), value(t, n, "k"))
	}
	if undo := must(n.Restore(ctx, named.Kept, node.RestoreOptions{NoWait: true})); held.Err() != nil || value(t, n, "k") != "bad" {
		t.Errorf("%+v: the lock reports %v, and k is %q", undo, held.Err(), value(t, n, "k"))
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := node.Restore(ctx, cfg, named.Kept); envtest.Code(err) != "restore-names" {
		t.Errorf("a revision on the stopped node: %v", err)
	}
}

// A restore of all data brings back a key with a TTL.
func TestRestoreOfKeyWithTTL(t *testing.T) {
	t.Parallel()
	n, ctx := start(t, node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: noFsync}), testContext(t, time.Minute)
	for _, value := range []string{"trial", "pro"} {
		must(plainkeys.Write{Key: "licence", Value: value, TTL: time.Hour}.Apply(ctx, n.Etcd()))
	}
	saved := must(n.SaveSnapshot(ctx)).Name
	must(n.Etcd().Delete(ctx, "licence"))
	if must(n.Restore(ctx, saved)); value(t, n, "licence") != "pro" {
		t.Error("the key is not back")
	}
}
