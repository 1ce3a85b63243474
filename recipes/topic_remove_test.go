package recipes_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/values"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// A quiet topic delivers no message that is older than Keep, and a subscriber is told what it missed.
func TestTopicExpiry(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, tp := t.Context(), recipes.NewTopic[string](v, "t", recipes.TopicOptions{Keep: time.Minute})
		away := listenTo(v.Process("away"), "away", nil)
		failing := listenTo(v.Process("failing"), "failing", func(m *textMessage) error {
			if time.Since(m.At) < time.Minute && m.Value != "new" {
				return errors.New("not yet")
			}
			return nil
		})
		v.Elapse(time.Second)
		_ = away.stop()
		id := publishAll(tp, "a b")
		v.Elapse(70 * time.Second)
		if ms := must(tp.Last(ctx, 5)); len(ms) != 0 {
			t.Errorf("the last: %q", textsOf(ms))
		}
		away, late := listenTo(v.Process("away"), "away", nil), listenTo(v.Process("late"), "late", nil)
		v.Elapse(time.Second)
		if err := errors.Join(tp.Handled(ctx, id), v.Process("other").Recipes().TrimTopics(ctx)); err != nil {
			t.Error(err)
		}
		if i := must(tp.Info(ctx)); i.Messages != 0 || i.Published != 2 || i.Subscribers[0].Missed != 2 {
			t.Errorf("after a trim: %+v", i)
		}
		publishAll(tp, "new")
		v.Elapse(time.Second)
		for l, missed := range map[*listener]int64{away: 2, failing: 2, late: 0} {
			if ms := l.messages(); textsOf(ms) != "new" || ms[0].Missed != missed {
				t.Errorf("handled %q, the first %+v, want %d missed", textsOf(ms), ms[0], missed)
			}
		}

		must(v.Server().Put(ctx, "/quorate/v1/topic/t/log/mclock", "{\"v\":1,\"at\":5000}\n\"1970\""))
		v.Elapse(time.Second)
		late.want(t, "new 1970") // it saw the message come
	})
}

func TestTopicRemove(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, tp := t.Context(), recipes.NewTopic[string](v, "t", recipes.TopicOptions{Bound: 100})
		if !errors.Is(tp.Remove(ctx), recipes.ErrNoTopic) || !errors.Is(tp.Purge(ctx), recipes.ErrNoTopic) {
			t.Error("an unused topic is removed")
		}
		publishAll(recipes.NewTopic[string](v, "t/other"), "stays")
		l := listenTo(v.Process("sub"), "s", nil)
		publishAll(tp, "a")
		v.Elapse(time.Second)
		if err := tp.Remove(ctx); !errors.Is(err, recipes.ErrTaken) || !strings.Contains(err.Error(), "peer topic purge t") {
			t.Errorf("under a subscriber: %v", err)
		}
		_ = l.stop()
		id := publishAll(tp, "b c")
		if err := tp.Purge(ctx); err != nil {
			t.Fatal(err)
		}
		l = listenTo(v.Process("sub"), "s", nil)
		if err := tp.Handled(ctx, id); err != nil { // although no message comes
			t.Error(err)
		}
		publishAll(tp, "d")
		v.Elapse(time.Second)
		_ = l.stop()
		if textsOf(l.messages()) != "d" || l.messages()[0].Missed != 2 {
			t.Errorf("after a purge: %+v", l.messages()[0])
		}

		var followed []*textMessage
		var follower sync.WaitGroup
		stuck, messages := make(chan struct{}), recipes.NewTopic[string](v.Process("follower"), "t").Follow(ctx)
		publishAll(tp, "e f g")
		v.Elapse(time.Second)
		follower.Go(func() {
			for m := range messages {
				followed = append(followed, m)
				if len(followed) == 2 {
					return
				}
				<-stuck
			}
		})
		v.Elapse(time.Second)
		v.NoSpace(time.Second)
		if err := tp.Remove(ctx); err != nil {
			t.Fatal(err)
		}
		v.Elapse(2 * time.Second)
		if left := keysUnder(t, v.Server(), "/quorate/v1/topic/t/"); len(left) > 0 || len(must(v.Recipes().Topics(ctx))) != 1 {
			t.Errorf("left behind: %q", left)
		}
		publishAll(tp, "anew")
		v.Elapse(time.Second)
		close(stuck)
		follower.Wait()
		if textsOf(followed) != "e anew" || followed[1].Number != 1 || followed[1].Missed != 2 {
			t.Errorf("followed %q, the last %+v", textsOf(followed), followed[1])
		}
		if i := must(tp.Info(ctx)); i.Limits.Bound != 100 {
			t.Errorf("the new topic lacks the limits of its publisher: %+v", i.Limits)
		}
	})
}

// A message whose response was lost is not republished into a recreated topic.
func TestTopicRemovedBetweenTries(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { // the first transaction creates the epoch key
			f.lostReply, f.hang = func(n int) bool { return n == 2 }, func(n int) bool { return n == 3 }
		})
		result := make(chan error, 1)
		go func() {
			_, err := recipes.NewTopic[string](c, "t").Publish(w.ctx, "once")
			result <- err
		}()
		time.Sleep(time.Second)
		tp := recipes.NewTopic[string](w.any, "t")
		if got, err := textsOf(must(tp.Last(w.ctx, 5))), tp.Remove(w.ctx); got != "once" || err != nil {
			t.Fatalf("removed %q: %v", got, err)
		}
		f.heal()
		if err := <-result; !errors.Is(err, recipes.ErrUnknownOutcome) || len(must(tp.Last(w.ctx, 5))) > 0 {
			t.Errorf("the second try: %v", err)
		}
	})
}

// Readers share one cache, and still see all that was published before.
func TestTopicLastIsCurrent(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.lag = 200 * time.Millisecond })
		writer, reader := recipes.NewTopic[json.RawMessage](w.any, "t"), recipes.NewTopic[values.Shared](c, "t")
		for i, body := range []string{`{"a": "&<"}`, "[\r\n 1\n]\n", "3"} {
			must(writer.Publish(w.ctx, json.RawMessage(body)))
			if got := must(reader.Last(w.ctx, 1)); string(got[0].Value) != body || must(reader.Info(w.ctx)).Messages != i+1 {
				t.Errorf("the last is %q, want %q", got[0].Value, body)
			}
		}
		if a, b := must(reader.Last(w.ctx, 1)), must(reader.Last(w.ctx, 1)); &a[0].Value[0] != &b[0].Value[0] {
			t.Error("two readers do not share a cache")
		}
	})
}

func TestTopicNameLikeAPattern(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		for _, name := range []string{"logs.*", "logs.>", "logs/#", "logs/+/errors", "job-*"} {
			tp := recipes.NewTopic[string](v, name)
			_, last := tp.Last(t.Context(), 1)
			errs := []error{last, tp.Subscribe(t.Context(), "s", nil)}
			for _, err := range tp.Follow(t.Context()) {
				errs = append(errs, err)
			}
			for _, err := range errs {
				if !errors.Is(err, recipes.ErrName) {
					t.Errorf("%q: %v", name, err)
				}
			}
			publishAll(tp, "meant")
			if len(must(tp.Last(t.Context(), 1))) != 1 {
				t.Errorf("%q cannot be read, although it has a message", name)
			}
		}
	})
}

// Past the bound on waiting messages, a publish is rejected immediately and has no effect.
func TestTopicFlood(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.cut = true })
		ctx, cancel := context.WithCancel(w.ctx)
		tp, large := recipes.NewTopic[json.RawMessage](c, "t"), json.RawMessage(`"`+strings.Repeat("x", 1<<20-2<<10)+`"`)
		var waiting sync.WaitGroup
		for range 64 {
			waiting.Go(func() {
				if _, err := tp.Publish(ctx, large); !errors.Is(err, context.Canceled) {
					t.Errorf("within the bound: %v", err)
				}
			})
		}
		time.Sleep(time.Second)
		began := time.Now()
		if _, err := tp.Publish(ctx, large); !errors.Is(err, recipes.ErrBusy) ||
			errors.Is(err, recipes.ErrUnknownOutcome) || !strings.Contains(err.Error(), "64 MiB") || time.Since(began) > 0 {
			t.Errorf("past the bound: %v", err)
		}
		cancel()
		waiting.Wait()
		f.heal()
		must(tp.Publish(w.ctx, large))
		if must(tp.Info(w.ctx)).Published != 1 {
			t.Error("a rejected message was delivered")
		}
	})
}

// At ten times the cluster's capacity, most calls are rejected immediately, and the rest succeed at its full rate.
func TestTopicOverload(t *testing.T) {
	testenv.Long(t)
	inVirtualTime(t, func(t *testing.T, w *world) {
		const round, seconds = 200 * time.Millisecond, 6
		c := must(recipes.New(w.m.NewClient(embed.Seam{KV: func(kv pb.KVClient) pb.KVClient {
			return &oneByOneKV{KVClient: kv, round: round, turn: make(chan struct{}, 1)}
		}}), recipes.Options{CloseEtcd: true}))
		defer c.Close(w.ctx)
		tp, text := recipes.NewTopic[string](c, "t"), strings.Repeat("x", 8<<10)
		var calls sync.WaitGroup
		var good, refused, late atomic.Int64
		for range 1000 * seconds {
			time.Sleep(time.Millisecond)
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
				defer cancel()
				switch _, err := tp.Publish(ctx, text); {
				case err == nil:
					good.Add(1)
				case errors.Is(err, recipes.ErrNoQuorum):
					t.Errorf("overload was reported as a lost quorum: %v", err)
				case errors.Is(err, recipes.ErrBusy) && ctx.Err() == nil:
					refused.Add(1)
				default:
					late.Add(1)
				}
			})
		}
		calls.Wait()
		t.Logf("%d good, %d rejected, %d late", good.Load(), refused.Load(), late.Load())
		if got := must(tp.Info(w.ctx)).Published; refused.Load() < 4*late.Load() ||
			refused.Load() == 0 || good.Load() < 100*seconds || got > good.Load()+late.Load() {
			t.Errorf("%d were published", got)
		}
	})
}

// oneByOneKV applies one transaction after the other, and each takes a round.
type oneByOneKV struct {
	pb.KVClient
	round time.Duration
	turn  chan struct{}
}

func (k *oneByOneKV) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	k.turn <- struct{}{}
	time.Sleep(k.round)
	<-k.turn
	return k.KVClient.Txn(ctx, in, o...)
}
