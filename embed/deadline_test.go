package embed_test

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Every call honours its deadline while a commit hangs.
func TestDeadlinesWhileTheDiskHangs(t *testing.T) {
	m := startReady(t, fastConfig(t))
	c := m.Client()
	lease, err := c.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	resume := m.HangInCommit()
	defer resume()
	checkTimeout := func(name string, call func(context.Context) (any, error)) (err error) {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		returned := make(chan struct{})
		go func() {
			defer close(returned)
			_, err = call(ctx)
		}()
		waitFor(t, name, returned)
		if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, rpctypes.ErrTimeout) {
			t.Errorf("%s: %v", name, err)
		}
		return err
	}
	err = checkTimeout("a local read", func(ctx context.Context) (any, error) { return c.Get(ctx, "k", clientv3.WithSerializable()) })
	if !strings.Contains(err.Error(), "in this process") || !m.HeldUp() {
		t.Errorf("the cause is not named: %v", err)
	}
	checkTimeout("Get", func(ctx context.Context) (any, error) { return c.Get(ctx, "k") })
	checkTimeout("Txn", func(ctx context.Context) (any, error) { return c.Txn(ctx).Then(clientv3.OpGet("k")).Commit() })
	checkTimeout("KeepAliveOnce", func(ctx context.Context) (any, error) { return c.KeepAliveOnce(ctx, lease.ID) })
	checkTimeout("Status", func(ctx context.Context) (any, error) { return c.Status(ctx, "") })
	checkTimeout("Watch", func(ctx context.Context) (any, error) {
		return c.Watch(ctx, "k", clientv3.WithCreatedNotify()), ctx.Err()
	})
	checkTimeout("Put", func(ctx context.Context) (any, error) { return c.Put(ctx, "k", "v") })
	checkTimeout("Grant", func(ctx context.Context) (any, error) { return c.Grant(ctx, 600) })
	resume()
	eventually(t, "the stuck calls return", func() bool { return !m.HeldUp() })
}

// A write that times out during a defragmentation is not sent later.
func TestDeadlinesDuringDefrag(t *testing.T) {
	cfg := fastConfig(t)
	m := startReady(t, cfg)
	c := m.Client()
	resume := sync.OnceValue(m.Server().Backend().Snapshot().Close) // defragmentation waits for this reader
	var calls sync.WaitGroup
	defer calls.Wait()
	defer resume()
	calls.Go(func() { m.Server().Defragment() })
	eventually(t, "defragmentation starts", func() bool {
		temp, _ := filepath.Glob(filepath.Join(cfg.Dir, "member", "snap", "db.tmp.*"))
		return len(temp) > 0
	})
	for name, call := range map[string]func(context.Context) (any, error){
		"Put":   func(ctx context.Context) (any, error) { return c.Put(ctx, "k", "v") },
		"Txn":   func(ctx context.Context) (any, error) { return c.Txn(ctx).Then(clientv3.OpPut("k", "v")).Commit() },
		"Grant": func(ctx context.Context) (any, error) { return c.Grant(ctx, 600) },
	} {
		returned := make(chan struct{})
		calls.Go(func() {
			defer close(returned)
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			if _, err := call(ctx); !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, rpctypes.ErrTooManyRequests) {
				t.Errorf("%s: %v", name, err)
			}
		})
		waitFor(t, name, returned)
	}
	resume()
	eventually(t, "writes resume", func() bool { _, err := c.Put(t.Context(), "later", ""); return err == nil })
	if r, err := c.Get(t.Context(), "k"); err != nil || r.Count != 0 {
		t.Errorf("after defragmentation: %v, %v", r, err)
	}
}

// An empty range end selects a single key, as it does over gRPC.
func TestEmptyRangeEnd(t *testing.T) {
	c := startReady(t, fastConfig(t)).Client()
	if _, err := c.Put(t.Context(), "b", ""); err != nil {
		t.Fatal(err)
	}
	if r, err := c.Get(t.Context(), "a", clientv3.WithRange("")); err != nil || r.Count != 0 {
		t.Errorf("%v, %v", r, err)
	}
}

func BenchmarkGet(b *testing.B) {
	c := startReady(b, fastConfig(b)).Client()
	for name, ctx := range map[string]context.Context{"on its caller": context.Background(), "on a worker": b.Context()} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if _, err := c.Get(ctx, "k"); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
