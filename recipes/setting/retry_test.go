package setting_test

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// A fixedNode always knows the same fact.
type fixedNode majority.Fact

func (k fixedNode) Majority() (majority.Fact, <-chan struct{}) { return majority.Fact(k), nil }
func (fixedNode) Refresh()                                     {}
func (fixedNode) OnOtherData(func()) func()                    { return func() {} }

// An expiringKV cancels the caller's context in place of a response.
type expiringKV struct {
	pb.KVClient
	cancel context.CancelFunc
}

func (kv expiringKV) Txn(ctx context.Context, _ *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	kv.cancel()
	return nil, ctx.Err()
}

// A call that times out beside successful writes does not blame the majority.
func TestWritesProveQuorum(t *testing.T) {
	began := time.Now()
	before, after := began.Add(-time.Second), began.Add(time.Hour)
	for fact, blames := range map[fixedNode]bool{
		{Proven: before, Wrote: before}:                               true,
		{Proven: before, Wrote: after}:                                false,
		{Proven: before, Wrote: after, Lost: majority.ErrUnreachable}: true,
	} {
		ctx, cancel := context.WithCancel(t.Context())
		etcd := clientv3.NewCtxClient(majority.WithSource(t.Context(), fact))
		etcd.KV = clientv3.NewKVFromKVClient(expiringKV{cancel: cancel}, etcd)
		c, err := recipes.New(etcd)
		if err != nil {
			t.Fatal(err)
		}
		_, err = setting.Get(ctx, c, "limits")
		if !errors.Is(err, context.Canceled) || errors.Is(err, recipes.ErrNoQuorum) != blames {
			t.Errorf("with %+v: %v", fact, err)
		}
		c.Close(t.Context())
	}
}
