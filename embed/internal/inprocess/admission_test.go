package inprocess

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/internal/admit"
	"github.com/quorate/quorate/internal/space"
)

// A slowLog is a fake raft log that applies entries sequentially, in virtual time.
type slowLog struct {
	t          *testing.T
	gates      *Gates
	perEntry   time.Duration // apply time
	syncDelay  time.Duration // added to each write, regardless of concurrency
	leaderless atomic.Bool

	mu       sync.Mutex
	end      time.Time     // when all entries are applied
	longest  time.Duration // that an entry has waited
	proposed int
}

func withAdmission(t *testing.T, perEntry, syncDelay time.Duration, f func(t *testing.T, l *slowLog)) {
	// On several processors, the race detector of Go 1.26 can crash on the timers of a bubble.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		memberCtx, cancel := context.WithCancel(t.Context())
		defer cancel()
		l := &slowLog{t: t, gates: NewGates(memberCtx), perEntry: perEntry, syncDelay: syncDelay}
		adm := &l.gates.Quota.Admission
		adm.Enable(RaftLog{ElectionTimeout: time.Second, RequestTimeout: 7 * time.Second, HasLeader: func() bool { return !l.leaderless.Load() },
			Barrier: func(ctx context.Context) error { return l.propose(ctx, 0) }})
		go adm.Run(memberCtx)
		f(t, l)
	})
}

func (l *slowLog) propose(ctx context.Context, entries int) error {
	l.mu.Lock()
	if now := time.Now(); l.end.Before(now) {
		l.end = now
	}
	l.end = l.end.Add(time.Duration(entries) * l.perEntry)
	wait := time.Until(l.end) + l.syncDelay
	l.longest, l.proposed = max(l.longest, wait), l.proposed+entries
	l.mu.Unlock()
	select {
	case <-time.After(wait):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// stats returns the longest wait of an entry, and how many entries were proposed.
func (l *slowLog) stats() (longest time.Duration, proposed int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.longest, l.proposed
}

func (l *slowLog) write(req any, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(l.t.Context(), timeout)
	defer cancel()
	if err := l.gates.Quota.Admission.RejectEarly(ctx, req); err != nil {
		return err
	}
	_, err := AdmitWrite(ctx, &l.gates.Quota, Describe(ctx, req), func(ctx context.Context) (any, error) { return nil, l.propose(ctx, 1) })
	return err
}

type outcomes struct{ good, refused, late atomic.Int64 }

// flood offers rate writes per second and waits for all of them.
func (l *slowLog) flood(rate int, duration, timeout time.Duration) *outcomes {
	var o outcomes
	var writers sync.WaitGroup
	for range rate * int(duration/time.Second) {
		writers.Go(func() {
			switch err := l.write(&pb.PutRequest{Key: []byte("k")}, timeout); err {
			case nil:
				o.good.Add(1)
			case rpctypes.ErrGRPCRequestTooManyRequests:
				o.refused.Add(1)
			default:
				o.late.Add(1)
			}
		})
		time.Sleep(time.Second / time.Duration(rate))
	}
	writers.Wait()
	return &o
}

func TestAdmissionKeepsThroughputInFlood(t *testing.T) {
	for _, times := range []int{2, 10} {
		withAdmission(t, 10*time.Millisecond, 0, func(t *testing.T, l *slowLog) {
			o := l.flood(100*times, 10*time.Second, 2*time.Second)
			longest, proposed := l.stats()
			if o.good.Load() < 950 || o.late.Load() > 0 || longest > time.Second {
				t.Errorf("at %d times the capacity: %d good, %d refused, %d late; the log lagged by %v",
					times, o.good.Load(), o.refused.Load(), o.late.Load(), longest)
			}
			if int64(proposed) != o.good.Load() {
				t.Errorf("%d writes were proposed, and %d were not refused", proposed, o.good.Load())
			}
			if load := l.gates.Quota.Admission.Load(); !load.Overloaded || load.Classes[classData].Refused != uint64(o.refused.Load()) {
				t.Errorf("after %d refusals: %+v", o.refused.Load(), load)
			}
			time.Sleep(overloadWindow)
			if load := l.gates.Quota.Admission.Load(); load.Overloaded || load.Classes[classData].Taken != 0 {
				t.Errorf("after the flood: %+v", load)
			}
		})
	}
}

// Writes pile up while there is no leader. Only a flood that continues after the election is an overload.
func TestRejectionsAfterElection(t *testing.T) {
	for duration, overloaded := range map[time.Duration]bool{time.Second: false, 3 * time.Second: true} {
		withAdmission(t, 10*time.Millisecond, 0, func(t *testing.T, l *slowLog) {
			l.gates.Leaderships.electedAt.Store(new(time.Now()))
			o := l.flood(1000, duration, time.Second)
			if load := l.gates.Quota.Admission.Load(); o.refused.Load() == 0 || load.Overloaded != overloaded {
				t.Errorf("after %d refusals in %v: %+v", o.refused.Load(), duration, load)
			}
		})
	}
}

func TestAdmissionCountsAbandonedWrites(t *testing.T) {
	withAdmission(t, 100*time.Millisecond, 0, func(t *testing.T, l *slowLog) {
		l.flood(200, 5*time.Second, time.Millisecond)
		if longest, _ := l.stats(); longest > (admit.MinPermits+1)*l.perEntry {
			t.Errorf("callers that give up made the log lag by %v", longest)
		}
		time.Sleep(10 * time.Second)
		if taken := l.gates.Quota.Admission.Load().Classes[classData].Taken; taken != 0 {
			t.Errorf("%d permits are never freed", taken)
		}
	})
}

func TestOtherClassesBypassFlood(t *testing.T) {
	withAdmission(t, 10*time.Millisecond, 0, func(t *testing.T, l *slowLog) {
		var flood sync.WaitGroup
		defer flood.Wait()
		flood.Go(func() { l.flood(1000, 10*time.Second, 7*time.Second) })
		time.Sleep(3 * time.Second)
		for _, req := range []any{
			&pb.DeleteRangeRequest{Key: []byte("k")}, &pb.LeaseGrantRequest{}, &pb.LeaseRevokeRequest{},
			&pb.PutRequest{Key: []byte("k"), Lease: 1}, &pb.PutRequest{Key: []byte("/quorate/v1/members/voters")},
		} {
			if err := l.write(req, time.Second); err != nil {
				t.Errorf("%T %v: %v", req, req, err)
			}
		}
	})
}

// burst makes n writes at once, and returns how many ended with each error.
func (l *slowLog) burst(n int, req any) map[error]int {
	errs := make(chan error)
	for range n {
		go func() { errs <- l.write(req, time.Minute) }()
	}
	got := map[error]int{}
	for range n {
		got[<-errs]++
	}
	return got
}

func TestAdmissionNeverRejectsRelease(t *testing.T) {
	withAdmission(t, 100*time.Millisecond, 0, func(t *testing.T, l *slowLog) {
		if got := l.burst(200, &pb.DeleteRangeRequest{Key: []byte("k")}); got[nil] != 200 {
			t.Error(got)
		}
	})
}

func TestAdmissionAllowsBurst(t *testing.T) {
	withAdmission(t, 50*time.Microsecond, 5*time.Millisecond, func(t *testing.T, l *slowLog) {
		l.flood(10, 2*time.Second, time.Second)
		if got := l.burst(10000, &pb.PutRequest{Key: []byte("k")}); got[nil] != 10000 {
			t.Error(got)
		}
	})
}

func TestAdmissionRaisesLimitForSlowDisk(t *testing.T) {
	withAdmission(t, 50*time.Microsecond, 300*time.Millisecond, func(t *testing.T, l *slowLog) {
		l.flood(500, 5*time.Second, 7*time.Second)
		if o := l.flood(500, 2*time.Second, 7*time.Second); o.good.Load() != 1000 {
			t.Errorf("%d of 1000 writes passed a member that has capacity for all", o.good.Load())
		}
	})
}

func TestNoOverloadWithoutLeader(t *testing.T) {
	withAdmission(t, 0, time.Hour, func(t *testing.T, l *slowLog) {
		l.leaderless.Store(true)
		got := l.burst(100, &pb.PutRequest{Key: []byte("k")})
		if got[rpctypes.ErrGRPCTimeout] != 100-admit.MinPermits || l.gates.Quota.Admission.Load().Overloaded {
			t.Error(got)
		}
		l.gates.Leaderships.advance(t.Context()).cancel(errors.New("a new leader has taken over"))
		synctest.Wait()
		if taken := l.gates.Quota.Admission.Load().Classes[classData].Taken; taken > 0 {
			t.Errorf("the writes that were lost with the old leader keep %d permits", taken)
		}
	})
}

func TestClassify(t *testing.T) {
	put := func(key, value string, lease int64) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease}}}
	}
	del := func(key, end string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}}
	}
	txn := func(ops ...*pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Success: ops} }
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: []*pb.RequestOp{put("k", "v", 0)}}}}
	if class := Describe(space.Reserve(t.Context()), txn(put("k", "v", 0))).class; class != classDraining {
		t.Errorf("a take is in class %v", class)
	}
	for name, c := range map[string]struct {
		req     any
		class   classID
		permits int
	}{
		"a read":                    {&pb.RangeRequest{}, classData, 0},
		"a transaction that reads":  {txn(), classData, 0},
		"a large value":             {txn(put("k", strings.Repeat("x", 64<<10), 0)), classData, 9},
		"a claim":                   {txn(put("k", "v", 1)), classClaims, 1},
		"an item with an ID":        {txn(put("i", "v", 0), put("id", "v", 1)), classData, 1},
		"a withdrawal":              {txn(del("k", ""), put("/quorate/v1/sys/void/1.1", "", 1)), classReleases, 1},
		"a delete with a put":       {txn(del("k", ""), put("l", "v", 0)), classData, 1},
		"a delete with a deep put":  {txn(del("k", ""), nested), classData, 1},
		"a delete of a range":       {txn(del("a", "z")), classData, 1},
		"a mark of a lease":         {txn(put("/quorate/v1/app/a/lease/1", "", 1)), classCluster, 1},
		"an own key beside another": {txn(put("/quorate/v1/sys/x", "", 0), put("k", "", 0)), classData, 1},
		"a large own key":           {txn(put("/quorate/v1/sys/x", strings.Repeat("x", 8<<10), 0)), classData, 2},
		"an application's own keys": {txn(put("/quorate/app/a//quorate/v1/sys/x", "", 0)), classData, 1},
	} {
		if r := Describe(t.Context(), c.req); r.class != c.class || r.permits != c.permits {
			t.Errorf("%s: %d permits in class %v, want %d in %v", name, r.permits, r.class, c.permits, c.class)
		}
	}
}

// Under backpressure, a fast member admits few writes, and rejects the rest in time.
func TestWriteDelay(t *testing.T) {
	withAdmission(t, 0, time.Millisecond, func(t *testing.T, l *slowLog) {
		adm := &l.gates.Quota.Admission
		adm.SetWriteDelay(99 * time.Millisecond)
		o := l.flood(1000, 10*time.Second, 2*time.Second)
		if good, limit := o.good.Load(), int64(admit.MinPermits*10*11); good < limit*3/4 || good > limit || o.late.Load() > 0 {
			t.Errorf("%d good writes, of at most %d; %d late ones", good, limit, o.late.Load())
		}
		if err := l.write(&pb.PutRequest{Key: []byte("k")}, 50*time.Millisecond); err != nil {
			t.Errorf("a write whose timeout is shorter than the write delay: %v", err)
		}
		began := time.Now()
		if err := l.write(&pb.DeleteRangeRequest{Key: []byte("k")}, time.Second); err != nil || time.Since(began) > time.Millisecond {
			t.Errorf("a release: %v after %v", err, time.Since(began))
		}
		adm.SetWriteDelay(0)
		if o := l.flood(1000, time.Second, 2*time.Second); o.good.Load() != 1000 {
			t.Errorf("%d good writes without backpressure", o.good.Load())
		}
	})
}

// Early rejections do not take the admission lock, do not affect other classes, and stop with the flood.
func TestRejectEarlyTakesNoLock(t *testing.T) {
	withAdmission(t, 10*time.Millisecond, 0, func(t *testing.T, l *slowLog) {
		adm := &l.gates.Quota.Admission
		var flood sync.WaitGroup
		flood.Go(func() { l.flood(1000, 2*time.Second, 2*time.Second) })
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		adm.mu.Lock()
		if !adm.rejectsPut(ctx, "k") || adm.RejectEarly(ctx, &pb.PutRequest{Key: []byte("k")}) == nil {
			t.Error("a put with little time may join the flood's wait queue")
		}
		if adm.rejectsPut(ctx, internalPrefix+"members/voters") || adm.rejectsPut(space.Reserve(ctx), "k") {
			t.Error("a put of another class is refused")
		}
		if probe := (&pb.PutRequest{}); adm.rejectsPut(ctx, "") || adm.RejectEarly(ctx, probe) != nil || Describe(ctx, probe).permits != 0 {
			t.Error("a probe of the disk counts as load")
		}
		if adm.rejectsPut(t.Context(), "k") {
			t.Error("a put that has the time to wait is refused")
		}
		adm.mu.Unlock()
		flood.Wait()
		if adm.classes[classData].WasOverloaded(0) {
			t.Error("the empty queue is still overloaded")
		}
	})
}

// Writes that were lost in transit block their callers, but not later writes.
func TestLostWritesDoNotBlockOthers(t *testing.T) {
	withAdmission(t, time.Millisecond, 0, func(t *testing.T, l *slowLog) {
		put := &pb.PutRequest{Key: []byte("k")}
		ctx, cancel := context.WithCancel(t.Context())
		var lost sync.WaitGroup
		for range admit.MinPermits {
			lost.Go(func() {
				AdmitWrite(ctx, &l.gates.Quota, Describe(ctx, put), func(ctx context.Context) (any, error) { <-ctx.Done(); return nil, ctx.Err() })
			})
		}
		synctest.Wait()
		if err := l.write(put, 3*time.Second); err != nil {
			t.Errorf("the next write: %v", err)
		}
		cancel()
		lost.Wait()
		time.Sleep(time.Second)
		if load := l.gates.Quota.Admission.Load(); load.Classes[classData].Taken != 0 || load.Overloaded {
			t.Errorf("in the end: %+v", load)
		}
	})
}
