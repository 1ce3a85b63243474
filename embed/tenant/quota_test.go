//go:build full

package tenant

import (
	"context"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
)

// Written bytes count for as long as they may be in the history. Writes through other nodes count too.
func TestQuotaInTime(t *testing.T) {
	now := time.Unix(1, 0)
	stored := int64(0)
	inUse := int64(0)
	q := quota{limit: 100, spawn: inBackground, now: func() time.Time { return now },
		count:  func(context.Context) (int64, error) { return stored, nil },
		dbSize: func(context.Context) (int64, int64, error) { return inUse, 1000, nil }}
	for i, step := range []struct {
		after               time.Duration
		stored, inUse, cost int64
		fits                bool
	}{
		{0, 0, 0, 60, true},
		{time.Second, 60, 0, 41, false},
		{0, 60, 0, 40, true},
		{historyRetention, 40, 0, 1, false}, // 60 were overwritten, and are history
		{0, 40, 0, 0, true},                 // a deletion
		{historyRetention, 40, 0, 60, true},
		{2 * historyRetention, 0, 0, 100, true},
		{2 * historyRetention, 95, 0, 6, false}, // by another node
		{2 * historyRetention, 0, 740, 10, true},
		{0, 0, 740, 1, false}, // three quarters of the database
		{dbSizeInterval, 0, 700, 1, true},
	} {
		now = now.Add(step.after)
		stored = step.stored
		inUse = step.inUse
		if err := q.charge(t.Context(), step.cost); (err == nil) != step.fits {
			t.Errorf("step %d, %+v: %v", i, step, err)
		}
	}
}

// Whenever a delete falls between two counts, writes resume soon after its history is gone, and not before.
func TestQuotaIsFreedInTime(t *testing.T) {
	for deleted := 1; deleted <= 40; deleted++ {
		now, stored := time.Unix(1, 0), int64(100)
		ns := &Namespace{quota: quota{limit: 100, spawn: inBackground, now: func() time.Time { return now },
			count:  func(context.Context) (int64, error) { return stored, nil },
			dbSize: func(context.Context) (int64, int64, error) { return 0, 0, nil }}}
		second := 0
		for ; second < 200 && ns.quota.charge(t.Context(), 10) != nil; second++ {
			now = now.Add(time.Second)
			if second+1 == deleted {
				stored = 0
			}
		}
		if took := time.Duration(second-deleted) * time.Second; took < historyRetention ||
			took > historyRetention+minCountInterval || ns.Shortage() != NoShortage {
			t.Errorf("deleted after %d s: writes resume %v later, and the shortage is %d", deleted, took, ns.Shortage())
		}
	}
}

// The shortage of a full database ends when a later write finds space for the refused one.
func TestFullStoreIsFreed(t *testing.T) {
	now, inUse := time.Unix(1, 0), int64(0)
	ns := &Namespace{quota: quota{limit: 1000, spawn: inBackground, now: func() time.Time { return now },
		count:  func(context.Context) (int64, error) { return 0, nil },
		dbSize: func(context.Context) (int64, int64, error) { return inUse, 400, nil }}}
	for _, step := range []struct {
		inUse, cost int64
		fits        bool
		want        Shortage
	}{{290, 50, false, StoreFull}, {290, 1, true, StoreFull}, {100, 1, true, NoShortage}} {
		now, inUse = now.Add(time.Second), step.inUse
		if err := ns.quota.charge(t.Context(), step.cost); (err == nil) != step.fits || ns.Shortage() != step.want {
			t.Errorf("%+v: %v, and the shortage is %d", step, err, ns.Shortage())
		}
	}
}

func inBackground(do func(context.Context)) { go do(context.Background()) }

// In a large store no write that fits waits for a count, and counts are rare until the quota gets near.
func TestCountInBackground(t *testing.T) {
	const stored = 1 << 30
	now := time.Unix(1, 0)
	var counts []func(context.Context) // the test runs them explicitly
	q := quota{limit: stored + 1000, now: func() time.Time { return now }, spawn: func(do func(context.Context)) { counts = append(counts, do) },
		count:  func(context.Context) (int64, error) { return stored, nil },
		dbSize: func(context.Context) (int64, int64, error) { return stored, 4 * stored, nil }}
	canceled, cancel := context.WithCancel(t.Context())
	cancel() // so a write that waits fails
	for i, step := range []struct {
		after         time.Duration
		cost          int64
		counts, waits bool
	}{
		{0, 1, true, false},
		{historyRetention, 1, false, false},
		{maxCountInterval, 1, true, false},
		{time.Second, 600, false, false},
		{historyRetention, 1, true, false},  // half of what was free is used
		{historyRetention, 500, true, true}, // the old figures would refuse it
	} {
		now, counts = now.Add(step.after), nil
		if err := q.charge(canceled, step.cost); (err == context.Canceled) != step.waits || (len(counts) == 1) != step.counts {
			t.Fatalf("step %d, %+v: %v, %d counts", i, step, err, len(counts))
		}
		for _, count := range counts {
			count(t.Context())
		}
	}
}

// A wrong password delays all attempts from its address, even correct ones, and even if its caller has disconnected.
func TestLoginThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		throttle, ctx := loginThrottle{queues: map[netip.Prefix]*loginQueue{}}, t.Context()
		guesser, other := netip.MustParsePrefix("192.0.2.1/32"), netip.MustParsePrefix("192.0.2.2/32")
		began := time.Now()
		left, leave := context.WithCancel(ctx)
		go throttle.attempt(left, ctx, guesser, false)
		synctest.Wait()
		leave()
		if err := throttle.attempt(ctx, ctx, other, true); err != nil || time.Since(began) != 0 {
			t.Errorf("another address: %v after %v", err, time.Since(began))
		}
		if err := throttle.attempt(ctx, ctx, guesser, true); err != nil || time.Since(began) != wrongPasswordDelay {
			t.Errorf("the same address: %v after %v", err, time.Since(began))
		}
		var all sync.WaitGroup
		for range maxPendingLogins {
			all.Go(func() { throttle.attempt(ctx, ctx, guesser, false) })
		}
		synctest.Wait()
		if err := throttle.attempt(ctx, ctx, guesser, true); err != rpctypes.ErrGRPCRequestTooManyRequests {
			t.Errorf("past the limit: %v", err)
		}
		all.Wait()
		if len(throttle.queues) > 0 {
			t.Errorf("%d queues are left", len(throttle.queues))
		}
	})
}

func TestUnknownFieldsAreDropped(t *testing.T) {
	wire := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), "k")
	wire = protowire.AppendString(protowire.AppendTag(wire, 99, protowire.BytesType), "a key of a later version")
	var r pb.RangeRequest
	if err := (strictCodec{}).Unmarshal(mem.BufferSlice{mem.SliceBuffer(wire)}, &r); err != nil ||
		string(r.Key) != "k" || len(r.ProtoReflect().GetUnknown()) > 0 {
		t.Errorf("read as %v, %v", &r, err)
	}
}
