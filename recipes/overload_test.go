package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes"
)

// An overloadedServer rejects claims or leases as an overloaded member does.
type overloadedServer struct {
	pb.KVClient
	pb.LeaseClient
	claims, leases atomic.Bool
	withdrawals    atomic.Int64
}

func (s *overloadedServer) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	if len(in.Success) > 0 && in.Success[0].GetRequestDeleteRange() != nil {
		s.withdrawals.Add(1)
	} else if s.claims.Load() {
		return nil, rpctypes.ErrGRPCRequestTooManyRequests
	}
	return s.KVClient.Txn(ctx, in, o...)
}

func (s *overloadedServer) LeaseGrant(ctx context.Context, in *pb.LeaseGrantRequest, o ...grpc.CallOption) (*pb.LeaseGrantResponse, error) {
	if s.leases.Load() {
		return nil, rpctypes.ErrGRPCRequestTooManyRequests
	}
	return s.LeaseClient.LeaseGrant(ctx, in, o...)
}

func TestLocksOnOverloadedServer(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var d overloadedServer
		c := must(recipes.New(w.m.NewClient(embed.Seam{
			KV:    func(k pb.KVClient) pb.KVClient { d.KVClient = k; return &d },
			Lease: func(l pb.LeaseClient) pb.LeaseClient { d.LeaseClient = l; return &d },
		}), recipes.Options{CloseEtcd: true}))
		defer c.Close(w.ctx)
		for _, overloaded := range []*atomic.Bool{&d.leases, &d.claims} {
			overloaded.Store(true)
			ctx, cancel := context.WithTimeout(w.ctx, 20*time.Second)
			_, err := c.Mutex("m").Lock(ctx)
			if ctx.Err() == nil || !errors.Is(err, recipes.ErrBusy) || errors.Is(err, recipes.ErrNoQuorum) || errors.Is(err, recipes.ErrUnknownOutcome) {
				t.Errorf("Lock: %v", err)
			}
			cancel()
			ctx, cancel = context.WithTimeout(w.ctx, 20*time.Second)
			_, err = c.Register(ctx, recipes.Instance{Service: "s", Addr: "127.0.0.1:1"})
			if ctx.Err() == nil || err == nil || !strings.Contains(err.Error(), "overloaded") || errors.Is(err, recipes.ErrNoQuorum) {
				t.Errorf("Register: %v", err)
			}
			cancel()
			overloaded.Store(false)
		}

		d.claims.Store(true)
		if _, err := c.Mutex("m").TryLock(w.ctx); !errors.Is(err, recipes.ErrBusy) {
			t.Errorf("TryLock: %v", err)
		}
		if n := d.withdrawals.Load(); n > 0 {
			t.Errorf("%d claims were withdrawn that had never arrived", n)
		}
		time.AfterFunc(time.Minute, func() { d.claims.Store(false) })
		if _, err := c.Mutex("m").Lock(w.ctx); err != nil {
			t.Errorf("when the overload is over: %v", err)
		}
	})
}

// A flood of tries is rejected before it costs the process a read or a watch.
func TestTryLockFlood(t *testing.T) {
	t.Run("one client", func(t *testing.T) { testTryLockFlood(t, false) })
	t.Run("new clients", func(t *testing.T) { testTryLockFlood(t, true) })
}

func testTryLockFlood(t *testing.T, eachNew bool) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		kv := &slowReads{turn: make(chan struct{}, 1)}
		c := must(recipes.New(w.m.NewClient(embed.Seam{KV: func(k pb.KVClient) pb.KVClient { kv.KVClient = k; return kv }}), recipes.Options{CloseEtcd: true}))
		defer c.Close(w.ctx)
		var good, busy, other atomic.Int64
		var flood sync.WaitGroup
		for i := range 1500 {
			time.Sleep(4 * time.Millisecond) // ten times the capacity: an attempt makes two reads
			flood.Go(func() {
				ctx, cancel := context.WithTimeout(w.ctx, 3*time.Second)
				defer cancel()
				c := c
				if eachNew {
					c = must(recipes.New(c.Etcd()))
					defer c.Close(w.ctx)
				}
				switch _, err := c.Mutex(fmt.Sprint(i)).TryLock(ctx); {
				case err == nil:
					good.Add(1)
				case errors.Is(err, recipes.ErrBusy) && ctx.Err() == nil:
					busy.Add(1)
				default:
					other.Add(1)
				}
			})
		}
		flood.Wait()
		if good.Load() < 120 || other.Load() > busy.Load()/4 {
			t.Errorf("of a capacity of 150: %d good, %d rejected immediately, %d others", good.Load(), busy.Load(), other.Load())
		}
	})
}

// slowReads answers fifty reads a second.
type slowReads struct {
	pb.KVClient
	turn chan struct{}
}

func (k *slowReads) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	k.turn <- struct{}{}
	time.Sleep(20 * time.Millisecond)
	<-k.turn
	return k.KVClient.Range(ctx, in, o...)
}

// A member without a quorum still serves its last state, even if slowly.
func TestCachePreloadsFromSlowMember(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		must(w.any.Etcd().Put(w.ctx, "a/k", "v"))
		c := must(recipes.New(w.m.NewClient(embed.Seam{KV: func(k pb.KVClient) pb.KVClient { return slowIsolatedKV{k} }}), recipes.Options{CloseEtcd: true}))
		defer c.Close(w.ctx)
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		keys := c.Keys("a/")
		for _, fresh := range keys.Watch(ctx) {
			if v, _ := keys.Get("a/k"); v != nil && fresh.Err != nil {
				return
			}
		}
		t.Error("the cache never shows the member's data")
	})
}

// slowIsolatedKV answers only the reads that need no majority, each after 0.6 s.
type slowIsolatedKV struct{ pb.KVClient }

func (k slowIsolatedKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	if !wait.Sleep(ctx, 600*time.Millisecond) || !in.Serializable {
		return nil, context.DeadlineExceeded
	}
	return k.KVClient.Range(ctx, in, o...)
}
