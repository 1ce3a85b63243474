package embed_test

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/testenv"
)

// The real server agrees with package etcderr: an error means "no effect" if and only if the write did not happen.
func TestErrorTable(t *testing.T) {
	t.Parallel()
	t.Run("no effect", errorsWithoutEffect)
	t.Run("unknown outcome", errorsAfterTheProposal)
}

func errorsWithoutEffect(t *testing.T) {
	c := fastConfig(t)
	c.Socket = testenv.ShortDir(t) + "/s"
	m := startReady(t, c)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	revision := func() int64 { return m.Server().KV().Rev() }
	for range 3 {
		if _, err := m.Client().Put(ctx, "old", "v"); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := m.Client().Compact(ctx, revision()); err != nil {
		t.Fatal(err)
	}
	alarm := func(action pb.AlarmRequest_AlarmAction, kind pb.AlarmType) {
		if _, err := m.Server().Alarm(ctx, &pb.AlarmRequest{MemberID: m.Status().ID, Action: action, Alarm: kind}); err != nil {
			t.Fatal(err)
		}
	}
	for way, client := range map[string]*clientv3.Client{"in process": m.Client(), "on the socket": dial(t, c.Socket)} {
		// A valid put comes first, so that a partially applied transaction is detected.
		write := func(want error, ops ...clientv3.Op) {
			before := revision()
			_, err := client.Txn(ctx).Then(append([]clientv3.Op{clientv3.OpPut("k", "v")}, ops...)...).Commit()
			if !errors.Is(err, want) || !etcderr.NoEffect(err) || revision() != before {
				t.Errorf("%s: got %v, want %v; no effect: %t; revision %d, then %d", way, err, want, etcderr.NoEffect(err), before, revision())
			}
		}
		write(rpctypes.ErrEmptyKey, clientv3.OpPut("", "v"))
		write(rpctypes.ErrDuplicateKey, clientv3.OpPut("k", "w"))
		write(rpctypes.ErrKeyNotFound, clientv3.OpPut("absent", "", clientv3.WithIgnoreValue()))
		write(rpctypes.ErrLeaseNotFound, clientv3.OpPut("leased", "v", clientv3.WithLease(7)))
		write(rpctypes.ErrTooManyOps, slices.Repeat([]clientv3.Op{clientv3.OpGet("old")}, int(m.Server().Cfg.MaxTxnOps))...)
		write(rpctypes.ErrRequestTooLarge, clientv3.OpPut("large", string(make([]byte, m.Server().Cfg.MaxRequestBytes))))
		write(rpctypes.ErrCompacted, clientv3.OpGet("old", clientv3.WithRev(2)))
		write(rpctypes.ErrFutureRev, clientv3.OpGet("old", clientv3.WithRev(1000)))
		alarm(pb.AlarmRequest_ACTIVATE, pb.AlarmType_CORRUPT)
		write(rpctypes.ErrCorrupt)
		alarm(pb.AlarmRequest_DEACTIVATE, pb.AlarmType_CORRUPT)

		_, err := client.Grant(ctx, math.MaxInt64)
		if left, _ := client.Leases(ctx); !errors.Is(err, rpctypes.ErrLeaseTTLTooLarge) || !etcderr.Refused(err) || len(left.Leases) > 0 {
			t.Errorf("%s: a grant with an excessive TTL returned %v, and left %v", way, err, left)
		}
	}
}

// errorsAfterTheProposal sends writes to etcd's own service that fail while their entries are in the log.
func errorsAfterTheProposal(t *testing.T) {
	m := startReady(t, fastConfig(t))
	srv := m.Server()
	// A stall while etcd stores its version would hold the member list, which a write that times out reads.
	eventually(t, "the cluster has a version", func() bool { return srv.ClusterVersion() != nil })
	for key, want := range map[string][]error{
		"cancelled": {rpctypes.ErrGRPCCanceled, context.Canceled}, // the context's error if raft has not yet confirmed the proposal
		"late":      {rpctypes.ErrGRPCTimeout, rpctypes.ErrGRPCTimeoutDueToLeaderFail, context.DeadlineExceeded},
	} {
		ctx := &manualContext{Context: context.Background(), done: make(chan struct{}), err: context.DeadlineExceeded}
		if key == "cancelled" {
			ctx.err = context.Canceled
		}
		resume, ended := m.Stall(), make(chan error)
		go func() {
			_, err := v3rpc.NewKVServer(srv).Put(ctx, &pb.PutRequest{Key: []byte(key)})
			ended <- err
		}()
		eventually(t, "the write is in the log", func() bool { return m.HasInLog(key) })
		close(ctx.done)
		err := <-ended
		resume()
		if !slices.Contains(want, err) || etcderr.NoEffect(err) || etcderr.Final(err) {
			t.Errorf("got %v, want one of %v; no effect: %t; final: %t", err, want, etcderr.NoEffect(err), etcderr.Final(err))
		}
		if got, err := m.Client().Get(t.Context(), key); err != nil || got.Count != 1 {
			t.Errorf("the %s write has not happened: %v", key, err)
		}
	}
}

// manualContext is a context that is cancelled with err when the test closes done.
type manualContext struct {
	context.Context
	done chan struct{}
	err  error
}

func (c *manualContext) Done() <-chan struct{} { return c.done }

func (c *manualContext) Err() error {
	select {
	case <-c.done:
		return c.err
	default:
		return nil
	}
}
