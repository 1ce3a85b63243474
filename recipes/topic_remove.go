package recipes

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/line"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

// Purge drops all messages that the topic has now. Its limits and subscribers stay, and Message.Missed
// tells a subscriber how many it had not read. The error wraps ErrNoTopic if the topic was never used.
func (t *Topic[T]) Purge(ctx context.Context) error { return t.t.purge(ctx) }

func (t *topic) purge(ctx context.Context) error {
	o, _, err := t.existing(ctx)
	if err != nil || o.batches == 0 {
		return err
	}
	open, cancel := wait.Either(ctx, t.c.engine.Open)
	defer cancel()
	if _, err := t.await(open, o.reachedBy); err != nil {
		return err
	}
	switch _, _, err = t.trim(open, trimJob{announced: true, all: o.rev}); {
	case err == nil:
		return nil
	case open.Err() != nil:
		return t.ended(ctx, "purge")
	}
	return fmt.Errorf("purge topic %q: %w", t.name, line.Advised(err))
}

// Remove deletes the topic with its messages, its limits and the positions of its subscribers. It needs no
// space. The next Publish or Subscribe begins a new topic of that name, and Follow goes on with that one.
// A PublishOptions.ID is still remembered for its ten minutes.
//
// The error wraps ErrTaken while a process has the name of a subscriber; see Purge. It wraps ErrNoTopic
// if there is no such topic.
func (t *Topic[T]) Remove(ctx context.Context) error { return t.t.remove(ctx) }

func (t *topic) remove(ctx context.Context) error {
	for sent := false; ; sent = true {
		o, running, err := t.existing(ctx)
		switch {
		case sent && isNoTopic(err):
			return nil
		case err != nil:
			return err
		case running != "":
			return t.inUseError(running)
		}
		// No subscriber has come since. And a request that arrives late leaves a later topic alone.
		ifs := []clientv3.Cmp{
			clientv3.Compare(clientv3.CreateRevision(t.lockPrefix()), "<", o.rev+1).WithPrefix(),
			clientv3.Compare(clientv3.CreateRevision(t.logKey(topiclog.TurnKey)), "=", o.bare.Born),
		}
		// The keys of IDs stay: a repeated try of a batch relies on its key.
		all := []clientv3.Op{clientv3.OpDelete(t.logKey(""), clientv3.WithPrefix()), clientv3.OpDelete(t.markKey(""), clientv3.WithPrefix())}
		var r *clientv3.TxnResponse
		err = t.c.engine.Ask(ctx, fmt.Sprintf("remove topic %q", t.name), line.Bounded(func(ctx context.Context) (err error) {
			r, err = t.c.engine.Etcd.Txn(ctx).If(ifs...).Then(all...).Commit()
			return err
		}))
		if err != nil || r.Succeeded {
			return err
		}
	}
}

// existing returns the outline of a topic that has keys, and a process that has a subscriber's name.
func (t *topic) existing(ctx context.Context) (o topicOutline, running string, err error) {
	if o, err = t.outline(ctx); err != nil {
		return o, "", err
	}
	var marks, locks []*mvccpb.KeyValue
	err = t.ask(ctx, func(ctx context.Context) (err error) {
		if marks, _, err = t.c.engine.Snapshot(ctx, t.markKey("")); err == nil {
			locks, _, err = t.c.engine.Snapshot(ctx, t.lockPrefix())
		}
		return err
	})
	if err == nil && o.unused() && len(marks) == 0 {
		err = t.noTopicError()
	}
	if err != nil {
		return o, "", err
	}
	subscribers := t.infoOf(o.bare, marks, locks).Subscribers
	if i := slices.IndexFunc(subscribers, func(s TopicSubscriber) bool { return s.Owner != "" }); i >= 0 {
		running = fmt.Sprintf("%s is its subscriber %q", subscribers[i].Owner, subscribers[i].Name)
	}
	return o, running, nil
}
