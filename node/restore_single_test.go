package node_test

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/plainkeys"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// A single node keeps its locks in a restore, unless a queue must come back.
func TestRestoreKeepsLocks(t *testing.T) {
	t.Parallel()
	n, ctx := start(t, node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: noFsync, TTL: time.Hour}), testContext(t, time.Minute)
	jobs, limit := recipes.NewQueue[int](n, "jobs"), setting.New(n, "limit", 0)
	must(jobs.Enqueue(ctx, 1))
	must(limit.Set(ctx, 5))
	store(t, n, "k", "good")
	saved := must(n.SaveSnapshot(ctx))
	store(t, n, "k", "bad")
	must(limit.Set(ctx, 99))
	held := must(n.Mutex("m").Lock(ctx))

	result := must(n.Restore(ctx, saved.Name))
	if info := must(n.Mutex("m").Info(ctx)); result.Wait != 0 || held.Err() != nil || len(info.Holders) != 1 || value(t, n, "k") != "good" {
		t.Errorf("%+v: the lock reports %v and is %+v, k is %q", result, held.Err(), info, value(t, n, "k"))
	}
	eventually(t, "the setting has its old value", n, func() bool { return limit.Load() == 5 })
	must(n.Restore(ctx, result.Kept))
	if held.Err() != nil || value(t, n, "k") != "bad" {
		t.Errorf("after the undo the lock reports %v, and k is %q", held.Err(), value(t, n, "k"))
	}

	for key := range keysBelow(ctx, t, n, "/quorate/v1/queue/jobs/") {
		must(n.Etcd().Delete(ctx, key))
	}
	if plan := must(n.Restore(ctx, saved.Name, node.RestoreOptions{DryRun: true})); plan.Wait != time.Hour {
		t.Fatalf("an item is to come back: %+v", plan)
	}
	if err := held.Release(ctx); err != nil {
		t.Fatal(err)
	}
	result = must(n.Restore(ctx, saved.Name, node.RestoreOptions{NoWait: true}))
	if info := must(jobs.Info(ctx)); info.Ready != 1 || !strings.HasPrefix(result.Kept, "kept-") {
		t.Errorf("%+v: the queue is %+v", result, info)
	}
}

// One transaction cannot bring back a key with a TTL, so the node replaces its data if such a key differs.
func TestRestoreOfKeyWithTTL(t *testing.T) {
	t.Parallel()
	n, ctx := start(t, node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: noFsync}), testContext(t, time.Minute)
	put := func(value string) {
		must(plainkeys.Write{Key: "licence", Value: value, TTL: time.Hour}.Apply(ctx, n.Etcd()))
	}
	put("trial")
	put("pro")
	saved := must(n.SaveSnapshot(ctx)).Name
	must(n.Mutex("m").Lock(ctx))
	wantReplacement := func(when string, want bool) {
		if plan := must(n.Restore(ctx, saved, node.RestoreOptions{DryRun: true})); (plan.Spared == "") != want {
			t.Errorf("the key is %s: %+v", when, plan)
		}
	}
	wantReplacement("unchanged", false)
	put("basic")
	wantReplacement("changed", true)
	must(n.Etcd().Delete(ctx, "licence"))
	wantReplacement("deleted", true)
	if must(n.Restore(ctx, saved, node.RestoreOptions{NoWait: true})); value(t, n, "licence") != "pro" {
		t.Error("the key is not back")
	}
}
