package recipes_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes"
)

// guardedKV calls a hook before each transaction, which may reject it.
type guardedKV struct {
	pb.KVClient
	before func(ctx context.Context, in *pb.TxnRequest) error
}

func (k guardedKV) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	if err := k.before(ctx, in); err != nil {
		return nil, err
	}
	return k.KVClient.Txn(ctx, in, o...)
}

// interceptedProcess returns a client that calls before for each transaction.
func (w *world) interceptedProcess(before func(ctx context.Context, in *pb.TxnRequest) error) *recipes.Client {
	c := must(recipes.New(w.m.NewClient(embed.Seam{KV: func(k pb.KVClient) pb.KVClient { return guardedKV{k, before} }}), recipes.Options{CloseEtcd: true}))
	w.close = append(w.close, func() { c.Close(context.Background()) })
	return c
}

// addsData reports whether a transaction puts a key without the mark of the reserve.
func addsData(ctx context.Context, in *pb.TxnRequest) bool {
	_, all := findPutAndDelete(in.Success)
	return len(all.puts) > 0 && !space.MayUseReserve(ctx)
}

func wantBusy(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, recipes.ErrBusy) || errors.Is(err, recipes.ErrNoQuorum) ||
		errors.Is(err, recipes.ErrUnknownOutcome) || strings.Contains(err.Error(), "majority") {
		t.Errorf("%s: %v", what, err)
	}
}

// Writes beyond the capacity are rejected immediately, without effect. The others succeed, and a consumer in the same
// process is not delayed.
func TestQueueFlood(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c := w.interceptedProcess(func(ctx context.Context, in *pb.TxnRequest) error {
			if addsData(ctx, in) {
				wait.Sleep(ctx, time.Second) // about 900 items a second
			}
			return nil
		})
		must(recipes.NewQueue[int](w.any, "other").Enqueue(w.ctx, 0))
		q := recipes.NewQueue[int](c, "a")
		var in, atOnce, late atomic.Int64
		var all sync.WaitGroup
		for tick := range 30 {
			for range 400 {
				all.Go(func() {
					ctx, cancel := context.WithTimeout(w.ctx, 4*time.Second)
					defer cancel()
					began := time.Now()
					switch _, err := q.Enqueue(ctx, 0); {
					case err == nil:
						in.Add(1)
					case errors.Is(err, recipes.ErrBusy) && time.Since(began) == 0:
						atOnce.Add(1)
					default:
						late.Add(1)
						if errors.Is(err, recipes.ErrNoQuorum) {
							t.Error(err)
						}
					}
				})
			}
			time.Sleep(100 * time.Millisecond)
			if tick == 20 {
				began := time.Now()
				d := must(recipes.NewQueue[int](c, "other").Receive(w.ctx, 1))[0]
				if err := d.Settle(nil); err != nil || time.Since(began) > 500*time.Millisecond {
					t.Errorf("a take and an ack took %v: %v", time.Since(began), err)
				}
			}
		}
		all.Wait()
		n := int64(must(q.Len(w.ctx)))
		if in.Load() < 3000 || atOnce.Load() < 4*late.Load()+1 || n < in.Load() || n > in.Load()+late.Load() {
			t.Errorf("%d were enqueued, %d were rejected immediately, %d failed later; the queue has %d", in.Load(), atOnce.Load(), late.Load(), n)
		}
	})
}

// While the server rejects writes as busy, an enqueue gets that error, and a consumer keeps trying with pauses.
func TestQueueBusyServer(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var busy atomic.Bool
		var refused atomic.Int64
		c := w.interceptedProcess(func(context.Context, *pb.TxnRequest) error {
			if busy.Load() {
				refused.Add(1)
				return rpctypes.ErrGRPCRequestTooManyRequests
			}
			return nil
		})
		busyFor := func(d time.Duration) {
			busy.Store(true)
			time.AfterFunc(d, func() { busy.Store(false) })
		}
		q := recipes.NewQueue[int](c, "a")
		must(q.Enqueue(w.ctx, 1, recipes.ItemOptions{ID: "first"}))
		busyFor(20 * time.Second)
		began := time.Now()
		for _, o := range []recipes.ItemOptions{{}, {ID: "second"}} {
			_, err := q.Enqueue(w.ctx, 2, o)
			wantBusy(t, "enqueue", err)
		}
		if time.Since(began) > time.Second {
			t.Errorf("the rejections took %v", time.Since(began))
		}
		short, cancel := context.WithTimeout(w.ctx, 2*time.Second)
		defer cancel()
		wantBusy(t, "remove", q.Remove(short, "first"))

		ctx, stop := context.WithTimeout(w.ctx, time.Minute)
		defer stop()
		handled := 0
		err := q.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error {
			handled++
			busyFor(20 * time.Second)
			return nil
		})
		if n := must(q.Len(w.ctx)); !errors.Is(err, context.DeadlineExceeded) || handled != 1 || n != 0 || refused.Load() > 150 {
			t.Errorf("handled %d, %d left, %d rejections: %v", handled, n, refused.Load(), err)
		}
	})
}

// A full store rejects or delays writes that add data. Draining a queue still works.
func TestQueueDrainedWhenFull(t *testing.T) {
	for _, waits := range []bool{false, true} {
		inVirtualTime(t, func(t *testing.T, w *world) {
			c := w.interceptedProcess(func(ctx context.Context, in *pb.TxnRequest) error {
				if !addsData(ctx, in) {
					return nil
				}
				if waits {
					wait.Sleep(ctx, 4*time.Second)
				}
				return rpctypes.ErrGRPCNoSpace
			})
			for _, id := range []string{"done", "retried", "dead", "adds", "deletes", "removed"} {
				must(recipes.NewQueue[string](w.any, "a").Enqueue(w.ctx, id, recipes.ItemOptions{ID: id}))
			}
			q := recipes.NewQueue[string](c, "a")
			refusal := make(chan error, 1)
			go func() { _, err := q.Enqueue(w.ctx, "new"); refusal <- err }()
			began := time.Now()
			ds := must(q.Receive(w.ctx, 5))
			ds[3].OnAck(put("mine", ""))
			ds[4].OnAck(clientv3.OpDelete("mine"))
			err := errors.Join(ds[0].Settle(nil), ds[1].Settle(recipes.RetryAfter(time.Hour)), ds[2].Settle(recipes.Reject("no")), ds[4].Settle(nil),
				q.Drop(w.ctx, "dead"), q.Remove(w.ctx, "removed"))
			if err != nil || time.Since(began) > 3*time.Second {
				t.Errorf("after %v: %v", time.Since(began), err)
			}
			for what, err := range map[string]error{"enqueue": <-refusal, "OnAck": ds[3].Settle(nil)} {
				if !errors.Is(err, recipes.ErrDatabaseFull) {
					t.Errorf("%s: %v", what, err)
				}
			}
			if n := must(q.Len(w.ctx)); n != 2 || len(keysUnder(t, w.m.Client(), "mine")) > 0 {
				t.Errorf("%d items are left", n)
			}
		})
	}
}

// A slow write is not reported as a lost quorum while other requests succeed.
func TestSlowWriteIsNotReportedAsNoQuorum(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var slow atomic.Bool
		c := w.interceptedProcess(func(ctx context.Context, _ *pb.TxnRequest) error {
			if slow.Load() {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		must(c.Mutex("its renewals prove the majority").Lock(w.ctx))
		slow.Store(true)
		defer slow.Store(false)
		for name, write := range map[string]func(context.Context) error{
			"enqueue": func(ctx context.Context) error { _, err := recipes.NewQueue[int](c, "a").Enqueue(ctx, 1); return err },
			"publish": func(ctx context.Context) error { _, err := recipes.NewTopic[int](c, "a").Publish(ctx, 1); return err },
		} {
			ctx, cancel := context.WithTimeout(w.ctx, 4*time.Second)
			if err := write(ctx); err == nil || errors.Is(err, recipes.ErrNoQuorum) || !strings.Contains(err.Error(), "slow to respond") {
				t.Errorf("%s: %v", name, err)
			}
			cancel()
		}
	})
}

// A consumer that gets no lease for lack of space says so, whenever its context is done.
func TestReceiveReportsNoSpace(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.full = true })
		for wait := 3 * time.Second; wait < 9*time.Second; wait += 700 * time.Millisecond {
			ctx, cancel := context.WithTimeout(w.ctx, wait)
			_, err := recipes.NewQueue[string](c, "a").Receive(ctx, 1)
			cancel()
			if !errors.Is(err, rpctypes.ErrNoSpace) || errors.Is(err, recipes.ErrNoQuorum) {
				t.Errorf("after %v: %v", wait, err)
			}
		}
	})
}
