package schedule_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// A slow cluster can make a process give up a lease that the server still honours.
func TestOnceWithALateAck(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		var slow atomic.Bool
		p := v.Process("a")
		etcd := clientv3.NewCtxClient(p.Context())
		etcd.KV = lateWrites{p.Etcd().KV, &slow}
		etcd.Watcher = p.Etcd().Watcher
		etcd.Lease = lateLeases{p.Etcd().Lease, &slow}
		c, err := recipes.New(etcd)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(p.Context())
		ctx, cancel := context.WithTimeout(p.Context(), 90*time.Minute)
		defer cancel()
		runs := 0
		schedule.Run(ctx, c, "report", schedule.Every(time.Hour), func(_ context.Context, job *schedule.Job) error {
			runs++
			if runs == 1 {
				slow.Store(true)
				time.AfterFunc(time.Minute, func() { slow.Store(false) })
			}
			job.OnAck(clientv3.OpPut("done", ""))
			return nil
		}, schedule.Options{Once: true})
		if runs != 1 {
			t.Errorf("the slot was begun %d times", runs)
		}
	})
}

// lateWrites lets each transaction that puts the key "done" time out.
type lateWrites struct {
	clientv3.KV
	slow *atomic.Bool
}

func (k lateWrites) Txn(ctx context.Context) clientv3.Txn {
	return &lateTxn{k.KV.Txn(ctx), ctx, k.slow, false}
}

type lateTxn struct {
	clientv3.Txn
	ctx  context.Context
	slow *atomic.Bool
	late bool
}

func (t *lateTxn) If(cs ...clientv3.Cmp) clientv3.Txn { t.Txn = t.Txn.If(cs...); return t }

func (t *lateTxn) Else(ops ...clientv3.Op) clientv3.Txn { t.Txn = t.Txn.Else(ops...); return t }

func (t *lateTxn) Then(ops ...clientv3.Op) clientv3.Txn {
	t.Txn, t.late = t.Txn.Then(ops...), t.slow.Load() && putsDone(ops)
	return t
}

func putsDone(ops []clientv3.Op) bool {
	return slices.ContainsFunc(ops, func(op clientv3.Op) bool {
		_, inside, _ := op.Txn()
		return string(op.KeyBytes()) == "done" || putsDone(inside)
	})
}

func (t *lateTxn) Commit() (*clientv3.TxnResponse, error) {
	if t.late {
		<-t.ctx.Done()
		return nil, t.ctx.Err()
	}
	return t.Txn.Commit()
}

// lateLeases renews leases without responding, and revokes none.
type lateLeases struct {
	clientv3.Lease
	slow *atomic.Bool
}

func (l lateLeases) KeepAliveOnce(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseKeepAliveResponse, error) {
	r, err := l.Lease.KeepAliveOnce(ctx, id)
	if l.slow.Load() {
		return nil, context.DeadlineExceeded
	}
	return r, err
}

func (l lateLeases) Revoke(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseRevokeResponse, error) {
	if l.slow.Load() {
		return nil, context.DeadlineExceeded
	}
	return l.Lease.Revoke(ctx, id)
}
