//go:build full

package tenant

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"github.com/quorate/quorate/internal/space"
)

// Writes that free space are admitted when the quota is exhausted, but only up to twice the reserve.
func TestReserveIsBounded(t *testing.T) {
	for _, stays := range []bool{false, true} {
		const before = 5 << 20 // the quota was lowered
		now := time.Unix(1, 0)
		stored := int64(before)
		passed := 0
		q := quota{limit: 64 << 10, spawn: inBackground, now: func() time.Time { return now },
			count:  func(context.Context) (int64, error) { return stored, nil },
			dbSize: func(context.Context) (int64, int64, error) { return 0, 0, nil }}
		for range 10 {
			if err := q.charge(t.Context(), 1); !errors.Is(err, space.ErrQuotaFull) {
				t.Fatalf("a write that adds: %v", err)
			}
			for n := 0; q.charge(space.Reserve(t.Context()), 1<<10) == nil && n < 1<<20; n++ {
				passed++
				if stays {
					stored += 1 << 10
				}
			}
			now = now.Add(historyRetention)
		}
		if want := map[bool]int{false: 10 << 10, true: 2 << 10}[stays]; passed != want {
			t.Errorf("%d KiB have passed, want %d; they stay: %v", passed, want, stays)
		}
	}
}

// A response counts until gRPC frees its buffer. Past the bound the next one waits.
func TestUnsentResponses(t *testing.T) {
	var w Namespace
	resp := &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, maxResponseBytes/4)}}}
	var stuck []any
	for range 4 {
		u, err := w.trackUnsent(t.Context(), resp)
		if err != nil {
			t.Fatal(err)
		}
		stuck = append(stuck, u)
	}
	short, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := w.trackUnsent(short, resp); err == nil {
		t.Error("a fifth response does not wait")
	}
	if _, err := w.trackUnsent(short, &pb.PutResponse{}); err != nil {
		t.Errorf("a small response: %v", err)
	}
	var sent mem.BufferSlice
	sent, _ = strictCodec{}.Marshal(stuck[0])
	sent.Free()
	if !w.memory.unsent.TryAcquire(maxResponseBytes/4, maxResponseBytes) || len(stuck[1].(*unsentResponse).resp.(*pb.RangeResponse).Kvs) == 0 {
		t.Error("a response that was sent still counts")
	}
}

// Past the bound on calls a call is refused, and a release still passes.
func TestMaxCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w Namespace
		var calls sync.WaitGroup
		unblock, large := make(chan struct{}), &pb.PutRequest{Value: make([]byte, 63*callBytes)}
		for range maxCalls / 64 {
			calls.Go(func() {
				w.serveLimited(t.Context(), large, func(context.Context, any) (any, error) { <-unblock; return &pb.PutResponse{}, nil })
			})
		}
		synctest.Wait()
		quick := func(context.Context, any) (any, error) { return &pb.PutResponse{}, nil }
		if _, err := w.serveLimited(t.Context(), &pb.PutRequest{}, quick); !errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) {
			t.Errorf("one more call: %v", err)
		}
		if _, err := w.serveLimited(t.Context(), &pb.LeaseRevokeRequest{}, quick); err != nil {
			t.Errorf("a release: %v", err)
		}
		close(unblock)
		calls.Wait()
	})
}

// A compared range counts by its own keys, however much other data the application has.
func TestComparedRangeIsCounted(t *testing.T) {
	for keys, want := range map[int64]int{0: 100, 2: 100, 16: 16, 1000: 4} {
		synctest.Test(t, func(t *testing.T) {
			w := Namespace{cfg: Config{MaxTxnOps: 128}, keyspace: newKeyspace("shop", nil), kv: rangeCountKV{from: "/quorate/app/shop/a", n: keys}}
			w.quota = quota{size: 64 << 20, largest: 512 << 10, countedAt: time.Now(), now: time.Now}
			txn := &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("a"), RangeEnd: []byte("b")}}}
			var calls sync.WaitGroup
			var running atomic.Int64
			unblock := make(chan struct{})
			for range 100 {
				calls.Go(func() {
					w.serveLimited(t.Context(), txn, func(context.Context, any) (any, error) { running.Add(1); <-unblock; return &pb.TxnResponse{}, nil })
				})
			}
			synctest.Wait()
			if got := running.Load(); got != int64(want) {
				t.Errorf("%d calls that compare %d keys run at once, want %d", got, keys, want)
			}
			close(unblock)
			calls.Wait()
		})
	}
}

// rangeCountKV is a store that has n keys in the range that begins at from.
type rangeCountKV struct {
	pb.KVClient
	from string
	n    int64
}

func (s rangeCountKV) Range(_ context.Context, r *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	if string(r.Key) != s.from || !r.CountOnly {
		return &pb.RangeResponse{}, nil
	}
	return &pb.RangeResponse{Count: s.n}, nil
}

// leaseCountKV is a store that has n lease marks.
type leaseCountKV struct {
	pb.KVClient
	n int64
}

func (m *leaseCountKV) Range(context.Context, *pb.RangeRequest, ...grpc.CallOption) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Count: m.n}, nil
}

func TestMaxLeases(t *testing.T) {
	store := &leaseCountKV{}
	l := leaseOwner{part: Part{kv: store}}
	for _, c := range []struct {
		ctx  context.Context
		want int64
	}{{t.Context(), maxLeases}, {space.Reserve(t.Context()), maxLeases + recountGrants}} {
		var err error
		for ; store.n < 2*maxLeases; store.n++ {
			if err = l.admit(c.ctx); err != nil {
				break
			}
		}
		if store.n != c.want || !strings.Contains(err.Error(), "100000 leases") {
			t.Errorf("after %d leases, want %d: %v", store.n, c.want, err)
		}
	}
}
