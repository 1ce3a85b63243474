package router

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/majority"
)

func (c *fakeCluster) quorumErr() error {
	synctest.Wait()
	f, _ := c.router.Majority()
	return f.Lost
}

// quietWatcher has watches without responses. A watch of clientv3 would keep virtual time from passing.
type quietWatcher struct{ clientv3.Watcher }

func (quietWatcher) Watch(ctx context.Context, _ string, _ ...clientv3.OpOption) clientv3.WatchChan {
	c := make(chan clientv3.WatchResponse)
	context.AfterFunc(ctx, func() { close(c) })
	return c
}

// watchError returns the error with which a watch has ended, or nil if it is open.
func watchError(w clientv3.WatchChan) error {
	synctest.Wait()
	select {
	case r := <-w:
		return errors.Join(r.Err(), errors.New("ended"))
	default:
		return nil
	}
}

// An idle process detects that all members are unreachable, and so does a watch that requires a leader.
func TestIdleRemoteDetectsQuorumLoss(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		c.router.currentTarget().calls.Watcher = quietWatcher{}
		plain, withLeader := etcd.Watch(t.Context(), "k"), etcd.Watch(clientv3.WithRequireLeader(t.Context()), "k")
		time.Sleep(time.Minute + idleCheckInterval/2)
		if c.quorumErr() != nil || c.members[0].reads.Load() != 6 {
			t.Fatalf("after an idle minute with %d reads: %v", c.members[0].reads.Load(), c.quorumErr())
		}
		for _, m := range c.members {
			m.hangs.Store(true)
		}
		time.Sleep(idleCheckInterval + majority.Timeout)
		if c.quorumErr() == nil {
			t.Error("no quorum loss is reported although all members hang")
		}
		if err := watchError(withLeader); !errors.Is(err, rpctypes.ErrNoLeader) || watchError(plain) != nil {
			t.Errorf("the watch that requires a leader: %v; the other one: %v", err, watchError(plain))
		}
		for _, m := range c.members {
			m.hangs.Store(false)
		}
		time.Sleep(dialTimeout + 2*checkDelay)
		if c.quorumErr() != nil {
			t.Errorf("all members have recovered: %v", c.quorumErr())
		}
	})
}

// Reads do not confirm the quorum while the write path is down, and the error names the write path.
func TestQuorumCheckCoversWritePath(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		c.leader.Store(1)
		if err := c.router.Prove(t.Context()); err != nil || c.quorumErr() != nil {
			t.Fatal(err, c.quorumErr())
		}
		c.members[1].delay.Store(int64(time.Hour))
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		etcd.KeepAliveOnce(short, 7)
		time.Sleep(majority.Timeout)
		for range 30 {
			time.Sleep(time.Second)
			if c.quorumErr() != majority.ErrLeaderUnreachable {
				t.Fatalf("the leader is unreachable: %v", c.quorumErr())
			}
		}
		short, cancel = context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := c.router.Prove(short); !errors.Is(err, majority.ErrLeaderUnreachable) {
			t.Errorf("Prove: %v", err)
		}
		c.members[1].delay.Store(0)
		time.Sleep(dialTimeout + 2*checkDelay)
		if c.quorumErr() != nil {
			t.Errorf("the leader has recovered, and nobody writes: %v", c.quorumErr())
		}
	})
}

// Under overload some calls time out while writes succeed, which must not be reported as quorum loss. A renewal needs
// no quorum, so it does not confirm one.
func TestWriteShowsMajority(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		answered := func() bool { f, _ := c.router.Majority(); return f.RespondedWithin(time.Second) }
		if err := c.router.Prove(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if _, err := etcd.KeepAliveOnce(t.Context(), 7); err != nil || answered() {
			t.Errorf("a renewal counts as a quorum confirmation: %v", err)
		}
		if _, err := etcd.Put(t.Context(), "k", ""); err != nil || !answered() {
			t.Errorf("a write does not confirm the quorum: %v", err)
		}
		if f, _ := c.router.Majority(); time.Since(f.Proven) < 2*time.Second {
			t.Error("a write has renewed the proof of the member that serves reads")
		}
	})
}

// After a rollback, watches are cancelled and the process is notified, before the read that reveals it returns.
func TestRollbackCancelsWatches(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		c.router.currentTarget().calls.Watcher = quietWatcher{}
		var notified atomic.Int64
		defer c.router.OnOtherData(func() { notified.Add(1) })()
		old := etcd.Watch(t.Context(), "k")
		for _, step := range []struct{ revision, told int64 }{{100, 0}, {100, 0}, {5, 1}, {6, 1}} {
			c.revision.Store(step.revision)
			if _, err := etcd.Get(t.Context(), "k"); err != nil || notified.Load() != step.told {
				t.Fatalf("at revision %d the callback has run %d times: %v", step.revision, notified.Load(), err)
			}
		}
		if err := watchError(old); !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("a watch of the old data: %v", err)
		}
		if err := watchError(etcd.Watch(t.Context(), "k")); err != nil {
			t.Errorf("a watch of the new data: %v", err)
		}
	})
}
