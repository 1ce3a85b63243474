package nodetest

import (
	"context"
	"errors"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A callObserver follows one call through the etcd client's retries, to find out which faults reached the caller.
type callObserver struct {
	mu      sync.Mutex
	delayed bool
	last    Fault // the last fault that causes an error
}

type observerKey struct{}

// recordFault reports f to the observer in ctx, if any.
func recordFault(ctx context.Context, f Fault) {
	o, _ := ctx.Value(observerKey{}).(*callObserver)
	if o == nil || f == "" {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if f == Delay {
		o.delayed = true
		return
	}
	o.last = f
}

// observeCall adds an observer to ctx. Pass the call's error to report afterwards.
func (l *link) observeCall(ctx context.Context) (_ context.Context, report func(error)) {
	o := &callObserver{}
	return context.WithValue(ctx, observerKey{}, o), func(err error) {
		l.awaitRunning() // a paused process does not see its response
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.delayed {
			l.v.countObserved(Delay)
		}
		if err != nil && o.last != "" {
			l.v.countObserved(o.last)
		}
		if errors.Is(err, rpctypes.ErrCompacted) {
			l.v.countObserved(Compaction)
		}
	}
}

type observedKV struct {
	clientv3.KV
	l *link
}

func (k observedKV) Put(ctx context.Context, key, val string, opts ...clientv3.OpOption) (*clientv3.PutResponse, error) {
	ctx, report := k.l.observeCall(ctx)
	r, err := k.KV.Put(ctx, key, val, opts...)
	report(err)
	return r, err
}

func (k observedKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	ctx, report := k.l.observeCall(ctx)
	r, err := k.KV.Get(ctx, key, opts...)
	report(err)
	return r, err
}

func (k observedKV) Delete(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.DeleteResponse, error) {
	ctx, report := k.l.observeCall(ctx)
	r, err := k.KV.Delete(ctx, key, opts...)
	report(err)
	return r, err
}

func (k observedKV) Compact(ctx context.Context, rev int64, opts ...clientv3.CompactOption) (*clientv3.CompactResponse, error) {
	ctx, report := k.l.observeCall(ctx)
	r, err := k.KV.Compact(ctx, rev, opts...)
	report(err)
	return r, err
}

func (k observedKV) Do(ctx context.Context, op clientv3.Op) (clientv3.OpResponse, error) {
	ctx, report := k.l.observeCall(ctx)
	r, err := k.KV.Do(ctx, op)
	report(err)
	return r, err
}

func (k observedKV) Txn(ctx context.Context) clientv3.Txn {
	ctx, report := k.l.observeCall(ctx)
	return &observedTxn{txn: k.KV.Txn(ctx), report: report}
}

type observedTxn struct {
	txn    clientv3.Txn
	report func(error)
}

func (t *observedTxn) If(cs ...clientv3.Cmp) clientv3.Txn {
	t.txn = t.txn.If(cs...)
	return t
}

func (t *observedTxn) Then(ops ...clientv3.Op) clientv3.Txn {
	t.txn = t.txn.Then(ops...)
	return t
}

func (t *observedTxn) Else(ops ...clientv3.Op) clientv3.Txn {
	t.txn = t.txn.Else(ops...)
	return t
}

func (t *observedTxn) Commit() (*clientv3.TxnResponse, error) {
	r, err := t.txn.Commit()
	t.report(err)
	return r, err
}

type observedLease struct {
	clientv3.Lease
	l *link
}

func (o observedLease) Grant(ctx context.Context, ttl int64) (*clientv3.LeaseGrantResponse, error) {
	ctx, report := o.l.observeCall(ctx)
	r, err := o.Lease.Grant(ctx, ttl)
	report(err)
	return r, err
}

func (o observedLease) Revoke(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseRevokeResponse, error) {
	ctx, report := o.l.observeCall(ctx)
	r, err := o.Lease.Revoke(ctx, id)
	report(err)
	return r, err
}

func (o observedLease) TimeToLive(ctx context.Context, id clientv3.LeaseID, opts ...clientv3.LeaseOption) (*clientv3.LeaseTimeToLiveResponse, error) {
	ctx, report := o.l.observeCall(ctx)
	r, err := o.Lease.TimeToLive(ctx, id, opts...)
	report(err)
	return r, err
}

func (o observedLease) KeepAliveOnce(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseKeepAliveResponse, error) {
	ctx, report := o.l.observeCall(ctx)
	r, err := o.Lease.KeepAliveOnce(ctx, id)
	report(err)
	return r, err
}
