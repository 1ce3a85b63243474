package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	topicSubscribers = 3 // named ones of each topic; each process stands for all of them
	effectPath       = "effect"
)

// topics: all processes publish in two topics, follow them, and stand in line for their named
// subscribers. One topic keeps all. The other keeps little, and its last subscriber is too slow for it.
type topics struct {
	*app
	all      []topic
	messages atomic.Int64
}

type topic struct {
	*recipes.Topic[string]
	name  string
	bound int
}

func newTopics(a *app) use {
	ts := &topics{app: a}
	for name, bound := range map[string]int{"long": 100_000, "short": a.some(32)} {
		ts.all = append(ts.all, topic{recipes.NewTopic[string](a.node, name, recipes.TopicOptions{Bound: bound}), name, bound})
	}
	return ts
}

func (ts *topics) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	for _, t := range ts.all {
		clients.Go(func() { ts.subscribe(ctx, t, true) })
		clients.Go(func() { ts.subscribeOld(ctx, t) })
		clients.Go(func() { ts.follow(ctx, t) })
		clients.Go(func() {
			r := rand.New(rand.NewPCG(ts.Seed, uint64(ts.Life)<<20+uint64(t.bound)))
			for ; ctx.Err() == nil; sleep(ctx, upTo(r, max(2*ts.Pace, 60*time.Millisecond))) { // so the long topic keeps all of a run
				var together sync.WaitGroup // so that they share batches
				for range 1 + r.IntN(5) {
					withID, effect := r.IntN(8) == 0, r.IntN(8) == 0
					together.Go(func() { ts.publish(ctx, t, withID, effect) })
				}
				together.Wait()
			}
		})
	}
}

// publish adds a unique message. With an ID it is safe to repeat, and is repeated until it is known
// to be there.
func (ts *topics) publish(ctx context.Context, t topic, withID, effect bool) {
	value := fmt.Sprint(ts.Process(), "/", ts.messages.Add(1))
	var o recipes.PublishOptions
	if withID {
		o.ID = value
	}
	if effect {
		o.Path = effectPath
	}
	op := ts.rec.Call(history.Op{Kind: judge.Publish, Name: t.name, Item: value, N: int64(t.bound), Live: effect})
	for open := false; ; { // an earlier try may still take effect
		try, cancel := context.WithTimeout(ctx, 3*time.Second)
		id, err := t.Publish(try, value, o)
		cancel()
		op.Result, op.Error = ts.outcome(err)
		open = open || op.Result == history.Unknown
		if open && op.Result == history.No {
			op.Result = history.Unknown
		}
		if errors.Is(err, recipes.ErrDatabaseFull) { // one machine's full disk excuses nothing
			ts.rec.Note(history.Op{Kind: judge.NoSpace, Name: t.name, Call: op.Call})
		}
		op.Items = []string{id}
		if !withID || op.Result != history.Unknown || ctx.Err() != nil {
			ts.rec.Return(op)
			return
		}
		sleep(ctx, 2*ts.glance())
	}
}

func heard[T ~string](ts *topics, t topic, client int, m *recipes.Message[T]) {
	ts.rec.Note(history.Op{Kind: judge.Receive, Name: t.name, Client: client, Item: string(m.Value), Items: []string{m.ID, fmt.Sprint(m.Missed)}, N: m.Number, Fence: m.Fence(), Result: history.OK})
}

// ended records an error that no fault explains.
func (ts *topics) ended(t topic, err error) {
	if result, text := ts.outcome(err); result == history.Wrong {
		ts.rec.Note(history.Op{Kind: judge.NotRecovered, Name: t.name, Result: result, Error: text})
	}
}

func (ts *topics) follow(ctx context.Context, t topic) {
	for m, err := range t.Follow(ctx) {
		if err != nil {
			ts.ended(t, err)
			return
		}
		heard(ts, t, 0, m)
	}
}

func effectsOf(t topic) string { return "topic-effects/" + t.name + "/" }

// subscribe runs all named subscribers until ctx ends.
func (ts *topics) subscribe(ctx context.Context, t topic, slowly bool) {
	var subscribers sync.WaitGroup
	defer subscribers.Wait()
	for client := 1; client <= topicSubscribers; client++ {
		o := recipes.SubscribeOptions{RecoverPanics: true}
		if client == judge.TopicEffects {
			o.Only = effectPath
		}
		subscribers.Go(func() {
			last := ""
			ts.ended(t, t.Subscribe(ctx, fmt.Sprint("s", client), func(ctx context.Context, m *recipes.Message[string]) error {
				if m.Attempt == 1 || m.ID != last { // a full database refuses the effect; earlier attempts may be of another process
					heard(ts, t, client, m)
				}
				last = m.ID
				if slowly && client == judge.TopicEffects { // the effect shows that the message came again
					panicAtSome(m.Value, m.Attempt)
				}
				if client == judge.TopicEffects {
					m.OnAck(clientv3.OpPut(effectsOf(t)+m.Value, ""))
				}
				if slowly && client == topicSubscribers && t.bound < 100 {
					sleep(ctx, min(ts.Pace, 5*time.Second))
				}
				return nil
			}, o))
		})
	}
}

// subscribeOld stands in line for the last subscriber's name, as the old build.
func (ts *topics) subscribeOld(ctx context.Context, t topic) {
	const client = topicSubscribers
	old := recipes.NewTopic[oldPayload](ts.node, t.name)
	ts.ended(t, old.Subscribe(ctx, fmt.Sprint("s", client), func(_ context.Context, m *recipes.Message[oldPayload]) error {
		heard(ts, t, client, m)
		return nil
	}, recipes.SubscribeOptions{RetryUndecodable: true}))
}

// afterFaults has all subscribers handle all messages, and reads the effects.
func (ts *topics) afterFaults(ctx context.Context) error {
	var subscribers sync.WaitGroup
	defer subscribers.Wait()
	rest, end := context.WithCancel(ctx)
	defer end()
	for _, t := range ts.all {
		subscribers.Go(func() { ts.subscribe(rest, t, false) })
	}
	for _, t := range ts.all {
		for info, err := range t.Watch(ctx) {
			if err != nil {
				return err
			}
			if len(info.Subscribers) == topicSubscribers {
				break
			}
		}
		last, err := t.Last(ctx, 1)
		if err == nil && len(last) > 0 {
			err = t.Handled(ctx, last[0].ID)
		}
		if err != nil {
			return err
		}
		effects, err := ts.node.Etcd().Get(ctx, effectsOf(t), clientv3.WithPrefix())
		if err != nil {
			return err
		}
		for _, kv := range effects.Kvs {
			ts.rec.Note(history.Op{Kind: judge.Effect, Name: t.name, Item: string(kv.Key[len(effectsOf(t)):]), N: kv.Version, Result: history.OK})
		}
		ts.rec.Note(history.Op{Kind: judge.AllReceived, Name: t.name, N: topicSubscribers, Result: history.OK})
	}
	return nil
}
