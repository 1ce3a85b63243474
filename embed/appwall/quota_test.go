package appwall

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
)

// What was written counts for as long as it may be history, and what other nodes wrote is found.
func TestQuotaInTime(t *testing.T) {
	now, stored, inUse := time.Unix(1, 0), int64(0), int64(0)
	q := quota{most: 100, now: func() time.Time { return now },
		count: func(context.Context) (int64, error) { return stored, nil },
		fill:  func(context.Context) (int64, int64, error) { return inUse, 1000, nil }}
	for i, step := range []struct {
		after               time.Duration
		stored, inUse, cost int64
		fits                bool
	}{
		{0, 0, 0, 60, true},
		{time.Second, 60, 0, 41, false},
		{0, 60, 0, 40, true},
		{history, 40, 0, 1, false}, // 60 were overwritten, and are history
		{0, 40, 0, 0, true},        // a deletion
		{history, 40, 0, 60, true},
		{2 * history, 0, 0, 100, true},
		{2 * history, 95, 0, 6, false}, // by another node
		{2 * history, 0, 740, 10, true},
		{0, 0, 740, 1, false}, // three quarters of the database
		{fillEvery, 0, 700, 1, true},
	} {
		now, stored, inUse = now.Add(step.after), step.stored, step.inUse
		if err := q.take(t.Context(), step.cost); (err == nil) != step.fits {
			t.Errorf("step %d, %+v: %v", i, step, err)
		}
	}
}

func TestUnknownFieldsAreDropped(t *testing.T) {
	wire := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), "k")
	wire = protowire.AppendString(protowire.AppendTag(wire, 99, protowire.BytesType), "a key of a later version")
	var r pb.RangeRequest
	if err := (knownFields{}).Unmarshal(mem.BufferSlice{mem.SliceBuffer(wire)}, &r); err != nil || string(r.Key) != "k" || len(r.ProtoReflect().GetUnknown()) > 0 {
		t.Errorf("read as %v, %v", &r, err)
	}
}
