package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// Following the advice for a full database resolves the problem.
func TestQuotaAdvice(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const quota = 16 << 20
	c := nodetest.Cluster(t, 3, node.Config{EtcdConfig: func(e *embed.EtcdConfig) { e.QuotaBackendBytes = quota }})
	ctx, value := testContext(t, time.Minute), strings.Repeat("x", 8<<10) // small, so that the file has no holes
	n := c.Node((c.Leader() + 1) % 3)
	stopFilling := keepFull(t, ctx, n, value)
	awaitProblemText(t, n, "quota-exceeded", "quota of 16 MiB", "delete what is not needed", "less than 12 MiB are in use", "automatically")
	eventually(t, "the largest user is named", n, func() bool {
		return strings.Contains(fmt.Sprint(n.Status().Problems), "its largest users: plain keys (")
	})
	stopFilling()
	for {
		_, err := n.Etcd().Delete(ctx, "k", clientv3.WithPrefix())
		if err == nil {
			_, err = n.Etcd().Put(ctx, "k", value)
		}
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			t.Fatalf("writes do not resume: %v\n%v", err, c)
		}
		time.Sleep(100 * time.Millisecond)
	}
	for _, n := range c.Nodes() {
		eventually(t, "the problem is solved", n, func() bool { return len(n.Status().Problems) == 0 })
	}
}

// keepFull puts the value under new keys, and returns once the database is full. The puts continue until stop is
// called, because a later commit may free enough pages for another write.
func keepFull(t *testing.T, ctx context.Context, n *node.Node, value string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var writer sync.WaitGroup
	stop = func() {
		cancel()
		writer.Wait()
	}
	t.Cleanup(stop)
	var refused atomic.Bool
	writer.Go(func() {
		for i := 0; wait.Sleep(ctx, 20*time.Millisecond); i++ {
			var puts []clientv3.Op
			for j := range 32 {
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("k%d/%d", i, j), value))
			}
			_, err := n.Etcd().Txn(ctx).Then(puts...).Commit()
			refused.Store(errors.Is(err, rpctypes.ErrNoSpace))
		}
	})
	// The node's own member must refuse: while it lags, another member serves, and the problem then has no figures.
	eventually(t, "the database is full", n, func() bool {
		return refused.Load() && slices.Contains(n.Status().Etcd.Alarms, "NOSPACE")
	})
	return stop
}

// A member heals although the database is full, and nobody deletes anything.
func TestFullDatabaseHeals(t *testing.T) {
	c, ctx := clusterWithPrice(t, 3, node.Config{EtcdConfig: func(e *embed.EtcdConfig) {
		e.QuotaBackendBytes = 16 << 20
		e.SnapshotCount = 10 // so the new member gets a raft snapshot instead of log entries
		e.SnapshotCatchUpEntries = 5
	}})
	stopFilling := keepFull(t, ctx, c.Node(c.Leader()), strings.Repeat("x", 8<<10))
	stopFilling()
	n := corruptDatabase(t, c, follower(c), flipPrice)
	eventually(t, "it has healed, and votes again", n, func() bool {
		s := n.Status()
		votes := slices.ContainsFunc(s.Members, func(m node.MemberStatus) bool { return m.ID == s.ID && m.Role == "voter" })
		healed := s.Healed != nil && s.ServedBy == ""
		return healed && votes && priceOn(ctx, n) == price
	})
}
