package appwall

import (
	"context"
	"errors"
	"strings"
	"sync"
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

// Writes that free space pass a quota that is used up, but the mark buys no more than twice the reserve.
func TestReserveIsBounded(t *testing.T) {
	for _, stays := range []bool{false, true} {
		const before = 5 << 20 // the quota was lowered
		now := time.Unix(1, 0)
		stored := int64(before)
		passed := 0
		q := quota{most: 64 << 10, apart: inBackground, now: func() time.Time { return now },
			count: func(context.Context) (int64, error) { return stored, nil },
			fill:  func(context.Context) (int64, int64, error) { return 0, 0, nil }}
		for range 10 {
			if err := q.take(t.Context(), 1); !errors.Is(err, space.ErrQuotaFull) {
				t.Fatalf("a write that adds: %v", err)
			}
			for n := 0; q.take(space.Reserve(t.Context()), 1<<10) == nil && n < 1<<20; n++ {
				passed++
				if stays {
					stored += 1 << 10
				}
			}
			now = now.Add(history)
		}
		if want := map[bool]int{false: 10 << 10, true: 2 << 10}[stays]; passed != want {
			t.Errorf("%d KiB have passed, want %d; they stay: %v", passed, want, stays)
		}
	}
}

// An answer counts until gRPC frees its buffer. Past the bound the next one waits.
func TestUnsentAnswers(t *testing.T) {
	var w World
	answer := &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, mostAnswers/4)}}}
	var stuck []any
	for range 4 {
		u, err := w.unsent(t.Context(), answer)
		if err != nil {
			t.Fatal(err)
		}
		stuck = append(stuck, u)
	}
	short, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := w.unsent(short, answer); err == nil {
		t.Error("a fifth answer does not wait")
	}
	if _, err := w.unsent(short, &pb.PutResponse{}); err != nil {
		t.Errorf("a small answer: %v", err)
	}
	var sent mem.BufferSlice
	sent, _ = knownFields{}.Marshal(stuck[0])
	sent.Free()
	if !w.memory.unsent.Try(mostAnswers/4, mostAnswers) || len(stuck[1].(*unsent).answer.(*pb.RangeResponse).Kvs) == 0 {
		t.Error("an answer that was sent still counts")
	}
}

// Past the bound on calls a call is refused, and a release still passes.
func TestCallsUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w World
		var calls sync.WaitGroup
		answered, large := make(chan struct{}), &pb.PutRequest{Value: make([]byte, 63*callBytes)}
		for range mostCalls / 64 {
			calls.Go(func() {
				w.bounded(t.Context(), large, func(context.Context, any) (any, error) { <-answered; return &pb.PutResponse{}, nil })
			})
		}
		synctest.Wait()
		quick := func(context.Context, any) (any, error) { return &pb.PutResponse{}, nil }
		if _, err := w.bounded(t.Context(), &pb.PutRequest{}, quick); !errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) {
			t.Errorf("one more call: %v", err)
		}
		if _, err := w.bounded(t.Context(), &pb.LeaseRevokeRequest{}, quick); err != nil {
			t.Errorf("a release: %v", err)
		}
		close(answered)
		calls.Wait()
	})
}

// marks is a store that has that many marks of leases.
type marks struct {
	pb.KVClient
	n int64
}

func (m *marks) Range(context.Context, *pb.RangeRequest, ...grpc.CallOption) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Count: m.n}, nil
}

func TestMostLeases(t *testing.T) {
	store := &marks{}
	l := leases{part: Part{kv: store}}
	for _, c := range []struct {
		ctx  context.Context
		want int64
	}{{t.Context(), mostLeases}, {space.Reserve(t.Context()), mostLeases + leaseStep}} {
		var err error
		for ; store.n < 2*mostLeases; store.n++ {
			if err = l.admit(c.ctx); err != nil {
				break
			}
		}
		if store.n != c.want || !strings.Contains(err.Error(), "100000 leases") {
			t.Errorf("after %d leases, want %d: %v", store.n, c.want, err)
		}
	}
}
