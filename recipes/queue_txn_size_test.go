package recipes_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/recipes"
)

// A limitedServer takes 8 ms for each transaction of its client, and may reject those over etcd's default limit.
type limitedServer struct {
	client                  *recipes.Client
	limited                 atomic.Bool
	txns, large, rejections atomic.Int64
}

func (w *world) newLimitedServer() *limitedServer {
	s := &limitedServer{}
	s.client = w.interceptTxns(func(in *pb.TxnRequest, send func() (*pb.TxnResponse, error)) (*pb.TxnResponse, error) {
		time.Sleep(8 * time.Millisecond)
		s.txns.Add(1)
		switch {
		case countOps(in) <= 128:
		case s.limited.Load():
			s.rejections.Add(1)
			return nil, rpctypes.ErrGRPCTooManyOps
		default:
			s.large.Add(1)
		}
		return send()
	})
	return s
}

// workOff enqueues n jobs, and checks that c does each of them once, at its first attempt.
func (w *world) workOff(c *recipes.Client, n int) {
	w.t.Helper()
	must(recipes.NewQueue[int](w.any, "a").EnqueueAll(w.ctx, make([]int, n)))
	ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
	defer cancel()
	var seen sync.Map
	var handled atomic.Int64
	recipes.NewQueue[int](c, "a").Consume(ctx, 8, func(_ context.Context, d *recipes.Delivery[int]) error {
		if _, again := seen.LoadOrStore(d.ID, true); again || d.Attempt != 1 {
			w.t.Errorf("job %s: again %v, attempt %d", d.ID, again, d.Attempt)
		}
		if handled.Add(1) == int64(n) {
			cancel()
		}
		return nil
	})
	if left := must(recipes.NewQueue[int](w.any, "a").Len(w.ctx)); left != 0 || handled.Load() != int64(n) {
		w.t.Fatalf("%d of %d jobs were handled, and %d are left", handled.Load(), n, left)
	}
}

func TestQueueBacklogNeedsFewWrites(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		s := w.newLimitedServer()
		w.workOff(s.client, 3000)
		if n := s.txns.Load(); n > 30 { // 128 operations each would need 49
			t.Errorf("%d transactions", n)
		}
	})
}

// An application and a plain etcd take 128 operations.
func TestQueueTakesOnServerWithFewerOps(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		s := w.newLimitedServer()
		s.limited.Store(true)
		w.workOff(s.client, 1000)
		if n := s.rejections.Load(); n != 1 {
			t.Errorf("%d transactions were rejected", n)
		}
		s.limited.Store(false)
		time.Sleep(time.Minute)
		w.workOff(s.client, 500)
		if s.large.Load() == 0 {
			t.Error("the transactions stay small after an upgrade")
		}
	})
}

// A proxy node may send its acks to another member than its take.
func TestQueueAcksOnServerWithFewerOps(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		s := w.newLimitedServer()
		q := recipes.NewQueue[int](s.client, "a")
		must(q.EnqueueAll(w.ctx, make([]int, 500)))
		ds := must(q.Receive(w.ctx, 500))
		if len(ds) != 500 {
			t.Fatalf("one take got %d jobs", len(ds))
		}
		s.limited.Store(true)
		settle := func(ds []*recipes.Delivery[int]) {
			var wg sync.WaitGroup
			for _, d := range ds {
				wg.Go(func() {
					if err := d.Settle(nil); err != nil {
						t.Error(err)
					}
				})
				if d == ds[0] {
					time.Sleep(time.Millisecond) // the others gather behind the first
				}
			}
			wg.Wait()
		}
		settle(ds[:250])
		settle(ds[250:])
		if left, n := must(q.Len(w.ctx)), s.rejections.Load(); left != 0 || n != 1 {
			t.Errorf("%d jobs are left, after %d rejections", left, n)
		}
	})
}

// 500 such jobs exceed the size of a request.
func TestQueueTakesLargeItems(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[string](w.any, strings.Repeat("\x01", 255))
		for i := range 500 {
			must(q.Enqueue(w.ctx, strings.Repeat("x", 1000), recipes.ItemOptions{Key: fmt.Sprint(strings.Repeat("\x01", 250), i)}))
		}
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
		defer cancel()
		for left := 500; left > 0; {
			ds, err := q.Receive(ctx, left)
			if err != nil {
				t.Fatalf("%d jobs are left: %v", left, err)
			}
			left -= len(ds)
		}
	})
}

func TestQueueLargeTakeSkipsRemovedItem(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a")
		removed := must(q.EnqueueAll(w.ctx, make([]int, 400)))[200].Ref
		var once sync.Once
		c := w.interceptTxns(func(in *pb.TxnRequest, send func() (*pb.TxnResponse, error)) (*pb.TxnResponse, error) {
			if countOps(in) > 128 {
				once.Do(func() {
					if err := q.Remove(w.ctx, removed); err != nil {
						t.Error(err)
					}
				})
			}
			return send()
		})
		ds := must(recipes.NewQueue[int](c, "a").Receive(w.ctx, 400))
		if n := must(q.Info(w.ctx)).Taken; len(ds) != 399 || n != 399 {
			t.Errorf("%d jobs were received, and %d are taken", len(ds), n)
		}
	})
}

// A consumer whose handler slows down does not keep what it has prefetched from the others.
func TestQueueReleasesPrefetchSurplus(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a")
		must(q.EnqueueAll(w.ctx, make([]int, 1200)))
		ctx, cancel := context.WithCancel(w.ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		handled := 0
		wg.Go(func() {
			q.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error {
				if handled++; handled > 1 {
					time.Sleep(50 * time.Millisecond)
				}
				return nil
			})
		})
		time.Sleep(25 * time.Millisecond)
		if n := must(q.Info(w.ctx)).Taken; n < 500 {
			t.Fatalf("only %d jobs are prefetched", n)
		}
		time.Sleep(time.Second)
		if n := must(q.Info(w.ctx)).Taken; n > 10 {
			t.Errorf("%d jobs are still taken", n)
		}
	})
}

// A crash would turn the prefetched jobs into dead letters.
func TestQueuePrefetchesLessForFewAttempts(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a", recipes.QueueOptions{MaxAttempts: 1})
		must(q.EnqueueAll(w.ctx, make([]int, 1200)))
		ctx, cancel := context.WithCancel(w.ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		wg.Go(func() {
			q.Consume(ctx, 1, func(ctx context.Context, job *recipes.Delivery[int]) error {
				if must(q.Info(ctx)).Taken > 1 {
					<-ctx.Done()
				}
				return nil
			})
		})
		time.Sleep(25 * time.Millisecond)
		if n := must(q.Info(w.ctx)).Taken; n < 100 || n > 260 {
			t.Errorf("%d jobs are taken", n)
		}
	})
}

func TestEnqueueAllWithLongKeys(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		long := strings.Repeat("ü", 125)
		q := recipes.NewQueue[string](w.any, long, recipes.QueueOptions{Bound: 1000})
		_, err := q.EnqueueAll(w.ctx, slices.Repeat([]string{strings.Repeat("x", 5000)}, 200), recipes.ItemOptions{ID: long})
		wantError(t, err, nil)
	})
}
