package recipes_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// A ledger records what became of each Publish.
type ledger struct {
	mu    sync.Mutex
	acked map[string]string // value → ID
	never map[string]error  // values that must not be delivered
	pubs  sync.WaitGroup
}

func newLedger() *ledger { return &ledger{acked: map[string]string{}, never: map[string]error{}} }

func (l *ledger) record(value, id string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.acked[value] = id
	} else if !errors.Is(err, recipes.ErrUnknownOutcome) {
		l.never[value] = err
	}
}

// publish has n goroutines of a process publish at the same moments, so that they share batches.
func (l *ledger) publish(p *nodetest.Process, o recipes.TopicOptions, n int, pace time.Duration, until time.Time) {
	for g := range n {
		l.pubs.Go(func() {
			for i := 0; time.Now().Before(until); i++ {
				value := fmt.Sprint(p.Name(), "/", g, "/", i)
				id, err := recipes.NewTopic[string](p, "t", o).Publish(p.Context(), value)
				l.record(value, id, err)
				time.Sleep(pace)
			}
		})
	}
}

// check checks what subscribers had: each value has one ID and one number, and the ID that its
// publisher got. It returns the values.
func (l *ledger) check(t *testing.T, handled []*textMessage) map[string]*textMessage {
	t.Helper()
	byValue, byNumber := map[string]*textMessage{}, map[int64]string{}
	for _, m := range handled {
		if prev := byValue[m.Value]; prev != nil && (prev.ID != m.ID || prev.Number != m.Number) {
			t.Fatalf("%s is message %d (%s) and %d (%s)", m.Value, prev.Number, prev.ID, m.Number, m.ID)
		}
		if prev, ok := byNumber[m.Number]; ok && prev != m.Value {
			t.Fatalf("message %d is %s and %s", m.Number, prev, m.Value)
		}
		if id := l.acked[m.Value]; id != "" && id != m.ID {
			t.Fatalf("%s has the ID %s, but its publisher got %s", m.Value, m.ID, id)
		}
		if err := l.never[m.Value]; err != nil {
			t.Fatalf("%s was delivered despite the error %v", m.Value, err)
		}
		byValue[m.Value], byNumber[m.Number] = m, m.Value
	}
	return byValue
}

func (l *ledger) noneLost(t *testing.T, handled map[string]*textMessage) {
	t.Helper()
	for value := range l.acked {
		if handled[value] == nil {
			t.Fatalf("%s was acknowledged but never delivered", value)
		}
	}
	if len(l.acked) < 20 {
		t.Errorf("only %d were acknowledged", len(l.acked))
	}
}

// takeTurns runs one subscriber in two processes, and crashes and pauses them under faults.
func takeTurns(v *nodetest.VirtualNode, until time.Time, handle func(*textMessage) error) (all []*listener) {
	procs := make([]*nodetest.Process, 2)
	start := func(i int) {
		procs[i] = v.Process(fmt.Sprint("sub", len(all)), recipes.Options{TTL: 3 * time.Second})
		all = append(all, listenTo(procs[i], "s", handle))
	}
	start(0)
	start(1)
	v.Faults()
	for rng := v.Rand(); time.Now().Before(until); {
		time.Sleep(time.Duration(500+rng.IntN(5000)) * time.Millisecond)
		switch i := rng.IntN(2); rng.IntN(5) {
		case 0, 1:
			procs[i].Crash()
			start(i)
		case 2:
			procs[i].Pause()
			time.AfterFunc(time.Duration(rng.IntN(6000))*time.Millisecond, procs[i].Resume)
		case 3:
			v.Compact()
		case 4:
			v.LoseLeader(time.Duration(rng.IntN(3000)) * time.Millisecond)
		}
	}
	v.Heal()
	return all
}

// settleTopic waits until the subscribers have all that was published, and ends them.
func settleTopic(t *testing.T, v *nodetest.VirtualNode, l *ledger, ls ...*listener) (handled []*textMessage) {
	t.Helper()
	l.pubs.Wait()
	v.Heal()
	v.Elapse(4 * time.Second) // for requests that are still in flight
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	tp := recipes.NewTopic[string](v, "t")
	if err := tp.Handled(ctx, publishAll(tp, "end")); err != nil {
		t.Fatal(err)
	}
	for _, l := range ls {
		_ = l.stop()
		handled = append(handled, l.messages()...)
	}
	return handled
}

// Every acknowledged message is delivered in order, and only the last two seconds of a term are redelivered.
func TestTopicTakeOver(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		l, until := newLedger(), time.Now().Add(30*time.Second)
		l.publish(v.Process("pub0"), recipes.TopicOptions{}, 6, 400*time.Millisecond, until)
		l.publish(v.Process("pub1"), recipes.TopicOptions{}, 2, 600*time.Millisecond, until)
		var calls sync.Map // message → when its handler was called
		ls := takeTurns(v, until, func(m *textMessage) error {
			calls.Store(m, time.Now())
			time.Sleep(time.Duration(m.Number%7) * 10 * time.Millisecond)
			return nil
		})
		handled := settleTopic(t, v, l, ls...)
		l.noneLost(t, l.check(t, handled))
		called := func(m *textMessage) time.Time { at, _ := calls.Load(m); return at.(time.Time) }
		last, began := map[int64]*textMessage{}, map[int64]int64{} // by fence
		for _, m := range handled {
			if prev := last[m.Fence()]; prev == nil {
				began[m.Fence()] = m.Number
			} else if m.Number != prev.Number+1 || m.ID <= prev.ID || m.Missed != 0 {
				t.Fatalf("%+v came after %+v", m, prev)
			}
			last[m.Fence()] = m
		}
		for _, m := range handled {
			for fence, first := range began {
				if d := called(last[m.Fence()]).Sub(called(m)); fence > m.Fence() && first <= m.Number && d > 2100*time.Millisecond {
					t.Fatalf("message %d was redelivered, although its process continued for %v", m.Number, d)
				}
			}
		}
	})
}

// Operations of OnAck take effect once for each message, and the stored position never goes back.
func TestTopicOnAck(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		l, until := newLedger(), time.Now().Add(25*time.Second)
		l.publish(v.Process("pub"), recipes.TopicOptions{}, 3, 400*time.Millisecond, until)
		ls := takeTurns(v, until, func(m *textMessage) error {
			if m.Number%4 != 0 {
				m.OnAck(put("/done/"+m.ID, ""))
			}
			return nil
		})
		handled, want := l.check(t, settleTopic(t, v, l, ls...)), 0
		l.noneLost(t, handled)
		for _, m := range handled {
			if m.Number%4 != 0 {
				want++
			}
		}
		done := must(v.Server().Get(t.Context(), "/done/", clientv3.WithPrefix())).Kvs
		for _, kv := range done {
			if kv.Version != 1 {
				t.Fatalf("%s was done %d times", kv.Key, kv.Version)
			}
		}
		if len(done) != want {
			t.Errorf("%d of %d were done", len(done), want)
		}
	})
}

// A holder's own write that arrives late neither moves its position back nor repeats an effect.
func TestTopicLateWrite(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		p := v.Process("sub", recipes.Options{TTL: time.Minute})
		sub := listenTo(p, "s", func(m *textMessage) error { m.OnAck(put("/done/"+m.ID, "")); return nil })
		v.Elapse(time.Second)
		p.Faults(nodetest.Faults{Unknown: 0.4, MaxDelay: 2 * time.Second})
		changes := v.Server().Watch(t.Context(), "/quorate/v1/topic/t/at/s")
		l := newLedger()
		l.publish(v.Process("pub"), recipes.TopicOptions{}, 1, 100*time.Millisecond, time.Now().Add(4*time.Second))
		time.Sleep(10 * time.Second)
		n := len(settleTopic(t, v, l, sub))
		for at := 0; at < n; {
			for _, e := range (<-changes).Events {
				var place struct{ Number int }
				_ = json.Unmarshal(e.Kv.Value, &place)
				if place.Number != at+1 {
					t.Fatalf("the position went from %d to %d", at, place.Number)
				}
				at++
			}
		}
	})
}

// No message is delivered twice, even with many lost responses and a bound that is exceeded within a second.
func TestTopicTwice(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, 2, func(t *testing.T, v *nodetest.VirtualNode) {
		l, until := newLedger(), time.Now().Add(8*time.Second)
		sub := listenTo(v.Process("sub"), "s", nil)
		v.Elapse(time.Second)
		for i := range 2 {
			p := v.Process(fmt.Sprint("pub", i))
			p.Faults(nodetest.Faults{Unknown: 0.3, MaxDelay: time.Second})
			l.publish(p, recipes.TopicOptions{Bound: 2}, 3, 50*time.Millisecond, until)
		}
		l.publish(v.Process("steady"), recipes.TopicOptions{Bound: 2}, 2, 40*time.Millisecond, until)
		l.check(t, settleTopic(t, v, l, sub))
	})
}

// What a slow subscriber had and what it missed add up to what was published, and the store never holds
// much more than the bound.
func TestTopicBound(t *testing.T) {
	nodetest.Virtual(t, 2, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		l := newLedger()
		until := time.Now().Add(12 * time.Second)
		sub := listenTo(v.Process("slow", recipes.Options{TTL: time.Minute}), "s", func(*textMessage) error { time.Sleep(50 * time.Millisecond); return nil })
		v.Elapse(time.Second)
		for i := range 3 {
			p := v.Process(fmt.Sprint("pub", i))
			if i > 0 {
				p.Faults()
			}
			l.publish(p, recipes.TopicOptions{Bound: 200}, 10, 200*time.Millisecond, until)
		}
		tp := recipes.NewTopic[string](v, "t")
		for time.Now().Before(until) {
			time.Sleep(500 * time.Millisecond)
			if n := must(tp.Info(ctx)).Messages; n > 300 {
				t.Fatalf("%d messages are retained, with a bound of 200", n)
			}
		}
		handled := settleTopic(t, v, l, sub)
		l.check(t, handled)
		var number, missed int64
		for _, m := range handled {
			number += m.Missed + 1
			if m.Number != number {
				t.Fatalf("message %d came as number %d", m.Number, number)
			}
			missed += m.Missed
		}
		i := must(tp.Info(ctx))
		if number <= int64(len(l.acked)) || number != i.Published || missed == 0 || missed != i.Subscribers[0].Missed || i.Messages < 200 {
			t.Errorf("%d were acknowledged; had %d, missed %d; %+v", len(l.acked), len(handled), missed, i)
		}
	})
}

// With concurrent publishes of all kinds and lost responses, each message is delivered once with the ID that its
// publisher got, or never if the publish definitely failed.
func TestTopicMixed(t *testing.T) {
	nodetest.Virtual(t, 2, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		l := newLedger()
		until := time.Now().Add(12 * time.Second)
		p := v.Process("pub", recipes.Options{TTL: time.Minute})
		held, tp := must(p.Recipes().Mutex("guard").Lock(ctx)), recipes.NewTopic[string](p, "t")
		p.Faults(nodetest.Faults{Unknown: 0.15, Delay: 0.3, MaxDelay: time.Second})
		var released atomic.Bool
		l.pubs.Go(func() {
			time.Sleep(4 * time.Second)
			must(v.Server().Delete(ctx, held.Key()))
			released.Store(true)
		})
		publish := func(kind int, value string) (id string, err error) {
			switch kind {
			case 0: // twice at the same time
				var twin sync.WaitGroup
				var other string
				twin.Go(func() { other, _ = tp.Publish(ctx, value, recipes.PublishOptions{ID: value}) })
				id, err = tp.Publish(ctx, value, recipes.PublishOptions{ID: value})
				twin.Wait()
				if err != nil || id != other {
					t.Errorf("%s has the IDs %s and %s: %v", value, id, other, err)
				}
			case 1:
				late := released.Load()
				if id, err = tp.Publish(ctx, value, recipes.PublishOptions{Guard: held}); late && !errors.Is(err, recipes.ErrLost) {
					t.Errorf("%s under a lock that is gone: %v", value, err)
				}
			case 2, 3:
				short, cancel := context.WithTimeout(ctx, time.Duration(len(value))*time.Millisecond)
				defer cancel()
				id, err = tp.Publish(short, value)
			case 4: // in one transaction, against the order of their keys
				first, second := must(tp.Op(value)), must(tp.Op(value+"+"))
				_, err = v.Server().Txn(ctx).Then(second, first).Commit()
			default:
				if id, err = tp.Publish(ctx, value); err != nil {
					t.Errorf("%s: %v", value, err)
				}
			}
			return id, err
		}
		for g := range 12 {
			l.pubs.Go(func() {
				for i := 0; time.Now().Before(until); i++ {
					value := fmt.Sprint(g, "/", i)
					id, err := publish((g+i)%8, value)
					l.record(value, id, err)
					time.Sleep(time.Duration(300+g%2*5) * time.Millisecond)
				}
			})
		}
		handled := settleTopic(t, v, l, listenTo(v.Process("sub"), "s", nil))
		l.noneLost(t, l.check(t, append(handled, must(tp.Last(ctx, 10_000))...)))
		for _, kv := range must(v.Server().Get(ctx, "/quorate/v1/topic/t/log/m", clientv3.WithPrefix())).Kvs {
			if kv.Version != 1 {
				t.Fatalf("%s was put %d times", kv.Key, kv.Version)
			}
		}
	})
}
