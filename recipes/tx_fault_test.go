package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/recipes"
)

// A commit may take effect without a response, arrive late, or never arrive. Meanwhile another writes the same value.
func TestTxResolvesUnknownOutcome(t *testing.T) {
	for _, warm := range []int{0, 1} { // whether its marker exists
		for _, fault := range []string{"lost response", "late", "lost request", "lost twice"} {
			inVirtualTime(t, func(t *testing.T, w *world) {
				c, f := w.process(recipes.Options{})
				for range warm {
					must(incrementRow(w.ctx, c, "n"))
				}
				late := make(chan struct{})
				f.set(func(f *faults) {
					next := f.txns + 1
					switch fault {
					case "lost response":
						f.lostReply = func(n int) bool { return n == next }
					case "lost twice": // also the response to the request that voids it
						f.dropNext, f.lostReply = true, func(n int) bool { return n == next+1 }
					case "late":
						f.late, f.lateOnce = late, true
					default:
						f.dropNext = true
					}
				})
				other := make(chan int, 1)
				time.AfterFunc(time.Second, func() { other <- must(incrementRow(w.ctx, w.any, "n")) })
				mine, jobs := 0, recipes.NewQueue[int](c, "jobs")
				w.wantTxErr(transact(w.ctx, c, func(tx *recipes.Tx) {
					counters := recipes.NewTable[int](c, "counters")
					mine, _, _ = counters.Get(tx, "n")
					mine++
					counters.Put(tx, "n", mine)
					jobs.EnqueueTx(tx, mine)
				}), nil)
				close(late)
				if mine == <-other {
					t.Errorf("%s: both got %d", fault, mine)
				}
				w.wantRow("counters/n", fmt.Sprint(warm+2))
				if n := must(jobs.Info(w.ctx)).Ready; n != 1 {
					t.Errorf("%s: %d jobs", fault, n)
				}
			})
		}
	}
}

// No row protects a transaction that only enqueues.
func TestTxLateCommitIsVoid(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		late, jobs := make(chan struct{}), recipes.NewQueue[int](c, "jobs")
		f.set(func(f *faults) { f.late, f.lateOnce = late, true })
		w.wantTxErr(transact(w.ctx, c, func(tx *recipes.Tx) { jobs.EnqueueTx(tx, 1) }), nil)
		close(late)
		time.Sleep(time.Second)
		if n := must(jobs.Info(w.ctx)).Ready; n != 1 {
			t.Errorf("%d jobs", n)
		}
	})
}

func TestTxLosesQuorumInCommit(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		must(incrementRow(w.ctx, c, "n"))
		ctx, cancel := context.WithTimeout(w.ctx, 4*time.Second)
		defer cancel()
		err := transact(ctx, c, func(tx *recipes.Tx) {
			recipes.NewTable[int](c, "counters").Put(tx, "n", 2)
			f.set(func(f *faults) { f.noReads, f.hang = true, func(int) bool { return true } })
		})
		f.heal()
		if !errors.Is(err, recipes.ErrUnknownOutcome) || !errors.Is(err, recipes.ErrNoQuorum) || strings.Contains(err.Error(), "canceled") {
			t.Errorf("got %v", err)
		}
	})
}

// slowLinkKV delivers only the first part of each stream, since the later ones are larger.
type slowLinkKV struct{ pb.KVClient }

func (k slowLinkKV) RangeStream(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (pb.KV_RangeStreamClient, error) {
	s, err := k.KVClient.RangeStream(ctx, in, o...)
	return &slowLinkStream{KV_RangeStreamClient: s, ctx: ctx}, err
}

type slowLinkStream struct {
	pb.KV_RangeStreamClient
	ctx   context.Context
	parts int
}

func (s *slowLinkStream) Recv() (*pb.RangeStreamResponse, error) {
	r, err := s.KV_RangeStreamClient.Recv()
	if s.parts++; s.parts > 1 && len(r.GetRangeResponse().GetKvs()) > 0 {
		<-s.ctx.Done()
		return nil, s.ctx.Err()
	}
	return r, err
}

func TestListResumesOnSlowLink(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var want []recipes.Row[int]
		for i := range 35 {
			want = append(want, recipes.Row[int]{Key: fmt.Sprintf("%02d", i), Value: i})
			must(w.m.Client().Put(w.ctx, "t/"+want[i].Key, fmt.Sprint(i)))
		}
		seam := embed.Seam{KV: func(kv pb.KVClient) pb.KVClient { return slowLinkKV{kv} }}
		c := must(recipes.New(w.m.NewClient(seam), recipes.Options{CloseEtcd: true}))
		defer c.Close(w.ctx)
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		rows, err := recipes.TransactValue(ctx, c, func(tx *recipes.Tx) ([]recipes.Row[int], error) {
			return recipes.NewTable[int](c, "t").List(tx)
		})
		if !slices.Equal(rows, want) {
			t.Errorf("got %v, %v", rows, err)
		}
	})
}

// narrowLinkKV is a slowLinkKV on which no response with more than ten rows arrives in time.
type narrowLinkKV struct{ slowLinkKV }

func (k narrowLinkKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	r, err := k.KVClient.Range(ctx, in, o...)
	if len(r.GetKvs()) > 10 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return r, err
}

func (k narrowLinkKV) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	if onlyReads := len(in.Compare) == 0; onlyReads && len(in.Success) > 10 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return k.KVClient.Txn(ctx, in, o...)
}

// onNarrowLink runs test with 100 rows in the table "t", and a client on a narrowLinkKV.
func onNarrowLink(t *testing.T, test func(context.Context, *testing.T, *world, *recipes.Client)) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		for i := range 100 {
			must(w.m.Client().Put(w.ctx, fmt.Sprint("t/", i), "1"))
		}
		seam := embed.Seam{KV: func(kv pb.KVClient) pb.KVClient { return narrowLinkKV{slowLinkKV{kv}} }}
		c := must(recipes.New(w.m.NewClient(seam), recipes.Options{CloseEtcd: true}))
		defer c.Close(w.ctx)
		ctx, cancel := context.WithTimeout(w.ctx, 2*time.Minute)
		defer cancel()
		test(ctx, t, w, c)
	})
}

func TestViewLoadsOnSlowLink(t *testing.T) {
	onNarrowLink(t, func(ctx context.Context, t *testing.T, _ *world, c *recipes.Client) {
		if n, err := recipes.NewTable[int](c, "t").View(ctx).Rows("").Count(); n != 100 {
			t.Errorf("got %d rows, and %v", n, err)
		}
	})
}

// partitionedKV is a narrowLinkKV without quorum.
type partitionedKV struct{ narrowLinkKV }

func (k partitionedKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	if !in.Serializable {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return k.narrowLinkKV.Range(ctx, in, o...)
}

func TestCachedViewLoadsOnSlowLinkWithoutQuorum(t *testing.T) {
	onNarrowLink(t, func(ctx context.Context, t *testing.T, w *world, _ *recipes.Client) {
		seam := embed.Seam{KV: func(kv pb.KVClient) pb.KVClient { return partitionedKV{narrowLinkKV{slowLinkKV{kv}}} }}
		c := must(recipes.New(w.m.NewClient(seam), recipes.Options{CloseEtcd: true}))
		defer c.Close(w.ctx)
		view := recipes.NewTable[int](c, "t").CachedView(ctx)
		if n, err := view.Rows("").Count(); n != 100 || view.Fresh().Err == nil {
			t.Errorf("got %d rows, %v and %+v, want 100 stale ones", n, err, view.Fresh())
		}
	})
}

func TestRerunCommitsOnSlowLink(t *testing.T) {
	onNarrowLink(t, func(ctx context.Context, t *testing.T, w *world, c *recipes.Client) {
		table, runs := recipes.NewTable[int](c, "t"), 0
		w.wantTxErr(transact(ctx, c, func(tx *recipes.Tx) {
			sum := 0
			for i := range 100 {
				n, _, _ := table.Get(tx, fmt.Sprint(i))
				sum += n
			}
			if runs++; runs == 1 { // a conflict would bring the rows with it, so the rerun would need no batch
				must(w.m.Client().Compact(w.ctx, must(w.m.Client().Put(w.ctx, "t/0", "2")).Header.GetRevision()))
			}
			table.Put(tx, "sum", sum)
		}), nil)
		w.wantRow("t/sum", "101")
	})
}

func TestTxAfterLongOutage(t *testing.T) {
	for _, warm := range []int{0, 1} {
		for outage, want := range map[time.Duration]error{9 * time.Minute: nil, 15 * time.Minute: recipes.ErrUnknownOutcome} {
			inVirtualTime(t, func(t *testing.T, w *world) {
				c, f := w.process(recipes.Options{})
				for range warm {
					must(incrementRow(w.ctx, c, "n"))
				}
				f.set(func(f *faults) {
					next := f.txns + 1
					f.lostReply, f.hang = func(n int) bool { return n == next }, func(n int) bool { return n > next }
				})
				time.AfterFunc(outage, f.heal)
				_, err := incrementRow(w.ctx, c, "n")
				w.wantTxErr(err, want)
				w.wantRow("counters/n", fmt.Sprint(warm+1))
				must(incrementRow(w.ctx, c, "n"))
			})
		}
	}
}

func TestTxCancelled(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		must(incrementRow(w.ctx, c, "n"))
		for delay, want := range map[time.Duration]error{1100 * time.Millisecond: nil, time.Minute: recipes.ErrUnknownOutcome} {
			f.set(func(f *faults) { f.hangWrites = true })
			heal := time.AfterFunc(delay, f.heal)
			ctx, cancel := context.WithTimeout(w.ctx, time.Second)
			_, err := incrementRow(ctx, c, "n")
			cancel()
			heal.Stop()
			w.wantTxErr(err, want)
		}
		f.heal()
		ctx, cancel := context.WithCancel(w.ctx)
		w.wantTxErr(transact(ctx, c, func(tx *recipes.Tx) { recipes.NewTable[int](c, "counters").Put(tx, "n", 9); cancel() }), context.Canceled)
		w.wantRow("counters/n", "2")
	})
}
