package embed

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/space"
)

// Files are removed by a put, which must be admitted even if free space is below the reserve.
func TestRemovalPassesBelowTheReserve(t *testing.T) {
	t.Parallel()
	g := newSpaceGuard(128 << 20)
	g.low.Store(true)
	g.free.Store(1 << 20)
	replace := func(revision int64, size int) *pb.TxnRequest {
		return &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: []byte("k"), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)}}}},
		}
	}
	admit := func(ctx context.Context, req any) error { return g.admit(inprocess.Describe(ctx, req)) }
	marked := space.Reserve(t.Context())
	if err := admit(marked, replace(5, 1<<10)); err != nil {
		t.Errorf("a removal: %v", err)
	}
	if admit(marked, replace(0, 1)) == nil || admit(marked, replace(5, 1<<10+1)) == nil || admit(t.Context(), replace(5, 1)) == nil {
		t.Error("a new key, a long value or an unmarked write was admitted")
	}
}

func TestSpaceLow(t *testing.T) {
	for _, tt := range []struct {
		was       bool
		free, min int64
		want      bool
	}{
		{false, 128, 128, false},
		{false, 127, 128, true},
		{true, 128, 128, true}, // stays low until an eighth more is free
		{true, 143, 128, true},
		{true, 144, 128, false},
		{false, 0, -1, false}, // no guard
		{true, 0, -1, false},
	} {
		if got := isSpaceLow(tt.was, tt.free, tt.min); got != tt.want {
			t.Errorf("isSpaceLow(%v, %d, %d) = %v", tt.was, tt.free, tt.min, got)
		}
	}
}
