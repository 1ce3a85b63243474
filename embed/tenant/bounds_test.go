package tenant_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// After a producer has filled the quota, workers, subscribers and calls that free space still work.
func TestFullQuotaIsDrained(t *testing.T) {
	t.Parallel()
	ctx, n := testContext(t), start(t, node.App{Name: "shop", Quota: 64 << 10})
	c := must(node.Dial(ctx, n.AppSocket("shop")))
	defer c.Close(context.Background())
	q, tp := recipes.NewQueue[int](c, "jobs"), recipes.NewTopic[int](c, "news")
	must(tp.Publish(ctx, 1))
	items := 0
	for ; ; items++ {
		if _, err := q.Enqueue(ctx, items); errors.Is(err, recipes.ErrQuotaFull) && errors.Is(err, rpctypes.ErrNoSpace) {
			break
		} else if err != nil || items > 1000 {
			t.Fatalf("item %d: %v", items, err)
		}
	}
	if _, err := c.Etcd().Put(ctx, "k", strings.Repeat("x", 1<<10)); err != rpctypes.ErrNoSpace {
		t.Errorf("a program's own write does not get etcd's error itself: %v", err)
	}
	consuming, stop := context.WithCancel(ctx)
	defer stop()
	err := q.Consume(consuming, 1, func(_ context.Context, d *recipes.Delivery[int]) error {
		if d.Value == items-1 {
			stop()
		}
		return nil
	})
	if ctx.Err() != nil {
		t.Fatalf("the queue was not drained: %v", err)
	}
	if _, err := tp.Publish(ctx, 2); !errors.Is(err, recipes.ErrQuotaFull) {
		t.Errorf("a write that adds: %v", err)
	}
	subscribing, stop := context.WithCancel(ctx)
	defer stop()
	err = tp.Subscribe(subscribing, "s", func(context.Context, *recipes.Message[int]) error { stop(); return nil })
	if ctx.Err() != nil || errors.Is(err, recipes.ErrUnknownOutcome) {
		t.Errorf("the subscriber: %v", err)
	}
	if err := errors.Join(tp.Purge(ctx), tp.Remove(ctx)); err != nil {
		t.Error(err)
	}
}

func create(r *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}
}

// A request that exceeds a limit gets an error that names the limit, and the application keeps working.
func TestBounds(t *testing.T) {
	t.Parallel()
	ctx, n := testContext(t), start(t, node.App{Name: "shop"})
	conn := connect(t, n, "shop")
	kv := clientv3.NewKVFromKVClient(pb.NewKVClient(conn), nil)
	large := strings.Repeat("x", 1<<20)
	for i := range 4 {
		must(kv.Put(ctx, fmt.Sprint("k", i), large))
	}
	repeat := func(n int, op func(i int) clientv3.Op) (ops []clientv3.Op) {
		for i := range n {
			ops = append(ops, op(i))
		}
		return ops
	}
	for name, c := range map[string]struct {
		ops     []clientv3.Op
		refused bool
	}{
		"one range, 17 times": {repeat(17, func(int) clientv3.Op { return clientv3.OpGet("k", clientv3.WithPrefix()) }), true},
		"ranges that overlap": {repeat(17, func(i int) clientv3.Op { return clientv3.OpGet(fmt.Sprint("a", i), clientv3.WithFromKey()) }), true},
		"one key, 65 times":   {repeat(65, func(int) clientv3.Op { return clientv3.OpGet("k1") }), true},
		"a key that it puts": {
			append([]clientv3.Op{clientv3.OpPut("new", large)}, repeat(65, func(int) clientv3.Op { return clientv3.OpGet("new") })...),
			true,
		},
		"a small key, often":   {repeat(100, func(int) clientv3.Op { return clientv3.OpGet("none") }), false},
		"only the keys, often": {repeat(100, func(int) clientv3.Op { return clientv3.OpGet("k", clientv3.WithPrefix(), clientv3.WithKeysOnly()) }), false},
	} {
		if _, err := kv.Txn(ctx).Then(c.ops...).Commit(); c.refused != (err != nil) || (c.refused && !strings.Contains(err.Error(), "64 MiB")) {
			t.Errorf("%s: %v", name, err)
		}
	}

	// A watch with a long key counts as many, so few reach the limit: 156 times 128.
	stream, key := must(pb.NewWatchClient(conn).Watch(ctx)), make([]byte, 127*8<<10)
	roundTrip := func(r *pb.WatchRequest) *pb.WatchResponse {
		check(stream.Send(r))
		return must(stream.Recv())
	}
	var last int64
	for i := range 156 + 32 {
		if i == 156 {
			key = []byte("short")
		}
		resp := roundTrip(create(&pb.WatchCreateRequest{Key: key}))
		last = resp.WatchId
		if resp.Canceled {
			t.Fatalf("watch %d: %v", i, resp)
		}
	}
	if resp := roundTrip(create(&pb.WatchCreateRequest{Key: key})); !resp.Canceled || !strings.Contains(resp.CancelReason, "20000 watches") {
		t.Errorf("a watch past the limit: %v", resp)
	}
	roundTrip(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: last}}})
	if resp := roundTrip(create(&pb.WatchCreateRequest{Key: key})); resp.Canceled {
		t.Errorf("a watch after one has ended: %v", resp)
	}
}

func TestManyStreams(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx, n := testContext(t), start(t, node.App{Name: "shop"})
	var conn *grpc.ClientConn
	for i := range 8192 + 1 {
		if i%2048 == 0 {
			conn = connect(t, n, "shop")
		}
		stream := must(pb.NewWatchClient(conn).Watch(ctx))
		_ = stream.Send(create(&pb.WatchCreateRequest{Key: []byte("k")})) // Recv returns the error
		if _, err := stream.Recv(); err != nil {
			if i < 8000 || !strings.Contains(err.Error(), "8192 open streams") {
				t.Fatalf("stream %d: %v", i, err)
			}
			renewals := must(pb.NewLeaseClient(conn).LeaseKeepAlive(ctx))
			check(renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
			must(renewals.Recv())
			return
		}
	}
	t.Error("no stream was refused")
}
