package recipes

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

// Purge drops all messages that the topic has now. Its limits and subscribers stay, and Message.Missed
// tells a subscriber how many it had not read. The error wraps ErrNoTopic if the topic was never used.
func (t *Topic[T]) Purge(ctx context.Context) error { return t.t.purge(ctx) }

func (t *topic) purge(ctx context.Context) error {
	o, _, err := t.readExisting(ctx)
	if err != nil || o.batches == 0 {
		return err
	}
	open, cancel := wait.MergeCancel(ctx, t.c.engine.Open)
	defer cancel()
	if _, err := t.await(open, o.reachedBy); err != nil {
		return err
	}
	switch _, _, err = t.trim(open, trimJob{announced: true, all: o.rev}); {
	case err == nil:
		return nil
	case open.Err() != nil:
		return t.interruptedError(ctx, "purge")
	}
	return fmt.Errorf("purge topic %q: %w", t.name, session.WithAdvice(err))
}

// Remove deletes the topic with its messages, its limits and the positions of its subscribers. It needs no space. The
// next Publish or Subscribe begins a new topic of that name, and Follow continues with that one. A PublishOptions.ID is
// still remembered for its ten minutes.
//
// The error wraps ErrTaken while a process has the name of a subscriber; see Purge. It wraps ErrNoTopic
// if there is no such topic.
func (t *Topic[T]) Remove(ctx context.Context) error { return t.t.remove(ctx) }

func (t *topic) remove(ctx context.Context) error {
	for sent := false; ; sent = true {
		o, running, err := t.readExisting(ctx)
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
			clientv3.Compare(clientv3.CreateRevision(t.logKey(topiclog.EpochKey)), "=", o.bare.CreateRev),
		}
		// The keys of IDs stay: a repeated attempt of a batch relies on its key.
		all := []clientv3.Op{clientv3.OpDelete(t.logKey(""), clientv3.WithPrefix()), clientv3.OpDelete(t.checkpointKey(""), clientv3.WithPrefix())}
		var r *clientv3.TxnResponse
		err = t.c.engine.Retry(ctx, fmt.Sprintf("remove topic %q", t.name), session.WithAttemptTimeout(func(ctx context.Context) (err error) {
			r, err = t.c.engine.Etcd.Txn(ctx).If(ifs...).Then(all...).Commit()
			return err
		}))
		if err != nil || r.Succeeded {
			return err
		}
	}
}

// readExisting returns the summary of a topic that has keys, and describes a running subscriber, if any.
func (t *topic) readExisting(ctx context.Context) (o topicSummary, running string, err error) {
	if o, err = t.readSummary(ctx); err != nil {
		return o, "", err
	}
	var checkpoints, locks []*mvccpb.KeyValue
	err = t.retryRead(ctx, func(ctx context.Context) (err error) {
		if checkpoints, _, err = t.c.engine.Snapshot(ctx, t.checkpointKey("")); err == nil {
			locks, _, err = t.c.engine.Snapshot(ctx, t.lockPrefix())
		}
		return err
	})
	if err == nil && o.unused() && len(checkpoints) == 0 {
		err = t.noTopicError()
	}
	if err != nil {
		return o, "", err
	}
	subscribers := t.infoOf(o.bare, checkpoints, locks).Subscribers
	if i := slices.IndexFunc(subscribers, func(s TopicSubscriber) bool { return s.Owner != "" }); i >= 0 {
		running = fmt.Sprintf("%s is its subscriber %q", subscribers[i].Owner, subscribers[i].Name)
	}
	return o, running, nil
}
