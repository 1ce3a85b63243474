package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

func TestTopicPublishAll(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, numbers := t.Context(), recipes.NewTopic[int](v, "t")
		values := make([]int, 1500)
		for i := range values {
			values[i] = i
		}
		ids := must(numbers.PublishAll(ctx, values, recipes.PublishOptions{Path: "a/b"}))
		got := must(numbers.Last(ctx, 2000))
		if len(got) != len(values) || len(ids) != len(values) {
			t.Fatalf("%d messages and %d IDs, want %d", len(got), len(ids), len(values))
		}
		for i, m := range got {
			if m.Value != i || m.ID != ids[i] || m.Path != "a/b" {
				t.Fatalf("message %d is %+v, and its ID %s", i, m, ids[i])
			}
		}
		if writes := must(v.Server().Get(ctx, "/quorate/v1/topic/t/log/m", clientv3.WithPrefix(), clientv3.WithCountOnly())).Count; writes != 3 {
			t.Errorf("%d writes, want 3", writes)
		}
		if _, err := numbers.PublishAll(ctx, values, recipes.PublishOptions{ID: "x"}); !errors.Is(err, recipes.ErrOption) {
			t.Errorf("with an ID: %v", err)
		}
		if ids, err := recipes.NewTopic[any](v, "t").PublishAll(ctx, []any{1, func() {}}); err == nil || len(ids) > 0 || must(numbers.Info(ctx)).Published != 1500 {
			t.Errorf("with a value that cannot be encoded: %v, %v", ids, err)
		}
		bounded := recipes.NewTopic[int](v, "bounded", recipes.TopicOptions{Bound: 160})
		must(bounded.PublishAll(ctx, values))
		if info := must(bounded.Info(ctx)); info.Published != 1500 || info.Messages > 200 {
			t.Errorf("%d of %d messages are retained, with a bound of 160", info.Messages, info.Published)
		}
	})
}

// A write takes longer than the handler does for one message, but much less than it does for a batch.
func TestPublishAllKeepsPace(t *testing.T) {
	t.Run("one call", func(t *testing.T) { checkPace(t, recipes.TopicOptions{Bound: 320}, 1, 2000) })
	t.Run("short-lived publishers", func(t *testing.T) { checkPace(t, recipes.TopicOptions{Bound: 320}, 100, 19) })
	t.Run("short keep", func(t *testing.T) { checkPace(t, recipes.TopicOptions{Keep: time.Minute}, 1, 4900) })
}

// checkPace lets several clients publish in turn. They know only the limits that the topic has stored.
func checkPace(t *testing.T, limits recipes.TopicOptions, publishers, messages int) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		slowly := func(_ *pb.TxnRequest, send func() (*pb.TxnResponse, error)) (*pb.TxnResponse, error) {
			time.Sleep(30 * time.Millisecond)
			return send()
		}
		topic := recipes.NewTopic[int](w.any, "t", limits)
		must(topic.Publish(w.ctx, 0))
		ctx, cancel := context.WithCancel(w.ctx)
		var subscribing sync.WaitGroup
		defer subscribing.Wait()
		defer cancel()
		subscribing.Go(func() {
			first, stop := context.WithTimeout(ctx, time.Second/2) // it is restarting when the bulk begins
			defer stop()
			_ = recipes.NewTopic[int](w.any, "t").Subscribe(first, "s", func(context.Context, *recipes.Message[int]) error { return nil })
			time.Sleep(time.Second)
			_ = recipes.NewTopic[int](w.any, "t").Subscribe(ctx, "s", func(context.Context, *recipes.Message[int]) error {
				time.Sleep(18 * time.Millisecond)
				return nil
			})
		})
		time.Sleep(time.Second)
		for range publishers {
			must(recipes.NewTopic[int](w.interceptTxns(slowly), "t").PublishAll(ctx, make([]int, messages)))
		}
		time.Sleep(3 * time.Minute)
		if s := must(topic.Info(ctx)).Subscribers[0]; s.Missed != 0 || s.Behind != 0 {
			t.Errorf("got %+v", s)
		}
	})
}

// A subscriber stores its position once a second, so in a bulk it always looks behind.
func TestPublishAllWithKeep(t *testing.T) {
	for keep, maxWrites := range map[time.Duration]int{time.Hour: 20, time.Minute: 1000} {
		inVirtualTime(t, func(t *testing.T, w *world) {
			writes, o := 0, recipes.TopicOptions{Keep: keep, Bound: 100_000}
			c := w.interceptTxns(func(_ *pb.TxnRequest, send func() (*pb.TxnResponse, error)) (*pb.TxnResponse, error) {
				time.Sleep(5 * time.Millisecond)
				return send()
			})
			go recipes.NewTopic[int](w.any, "t", o).Subscribe(w.ctx, "s", func(context.Context, *recipes.Message[int]) error { return nil })
			time.Sleep(time.Second)
			last := ""
			for _, id := range must(recipes.NewTopic[int](c, "t", o).PublishAll(w.ctx, make([]int, 12_000))) {
				if batch := id[:len(id)-3]; batch != last { // the last three digits are its line
					writes, last = writes+1, batch
				}
			}
			if writes > maxWrites {
				t.Errorf("%d writes with a Keep of %v", writes, keep)
			}
		})
	}
}

func TestPublishAllErrorCountsPublished(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		held := must(w.any.Mutex("m").Lock(w.ctx))
		batches := 0
		c := w.interceptTxns(func(in *pb.TxnRequest, send func() (*pb.TxnResponse, error)) (*pb.TxnResponse, error) {
			if len(in.String()) > 1000 {
				if batches++; batches == 2 {
					wantError(t, held.Release(w.ctx), nil)
				}
			}
			return send()
		})
		ids, err := recipes.NewTopic[int](c, "t").PublishAll(w.ctx, make([]int, 1000), recipes.PublishOptions{Guard: held})
		want := fmt.Sprintf("only the first %d messages were published", len(ids))
		if len(ids) == 0 || !errors.Is(err, recipes.ErrLost) || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%d IDs, and %v", len(ids), err)
		}
	})
}

// streamCountingKV counts the range streams that are opened.
type streamCountingKV struct {
	pb.KVClient
	streams *atomic.Int64
}

func (k streamCountingKV) RangeStream(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (pb.KV_RangeStreamClient, error) {
	k.streams.Add(1)
	return k.KVClient.RangeStream(ctx, in, o...)
}

// A stream for each topic would make the list quadratic.
func TestTopicsListsManyInOneStream(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		want := []string{"a", "a-b"}
		for range 100 {
			must(recipes.NewTopic[int](w.any, "a").Publish(w.ctx, 1))
			want = append(want, fmt.Sprint("t", 100+len(want)))
		}
		for _, name := range want {
			must(recipes.NewTopic[int](w.any, name).Publish(w.ctx, 1))
		}
		must(w.m.Client().Put(w.ctx, "/quorate/v1/topic/a", "no topic's key"))
		var streams atomic.Int64
		c := must(recipes.New(w.m.NewClient(embed.Seam{KV: func(kv pb.KVClient) pb.KVClient { return streamCountingKV{kv, &streams} }}),
			recipes.Options{CloseEtcd: true}))
		defer c.Close(w.ctx)
		var got []string
		for _, info := range must(c.Topics(w.ctx)) {
			got = append(got, info.Name)
		}
		if !slices.Equal(got, want) || streams.Load() > 3 {
			t.Errorf("got %v in %d streams", got, streams.Load())
		}
	})
}
