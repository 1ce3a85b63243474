package recipes

import (
	"context"
	"errors"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/recipes/internal/session"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

// Skip moves a subscriber past the message with that ID, at which it has failed, and counts the message as rejected.
// The ID is in TopicSubscriber.Failing, and in the problem subscriber-stuck. Other subscribers still get the message.
//
// Skip takes no lock, so it also works while the subscriber runs or keeps crashing. It does not cancel a running
// handler, but the operations of that call's Message.OnAck are dropped.
//
// It returns nil if the subscriber has passed the message already. The error wraps ErrOption if the subscriber has not
// failed at that message, and ErrNoSubscriber if there is no such subscriber.
func (t *Topic[T]) Skip(ctx context.Context, subscriber, id string) error {
	return t.t.skip(ctx, subscriber, id)
}

func (t *topic) skip(ctx context.Context, subscriber, id string) error {
	if err := errors.Join(t.err, checkName("subscriber", subscriber)); err != nil {
		return err
	}
	refuse := func(why string) error {
		return optionError(fmt.Sprintf("the message ID %.80q", id), why, "take the ID of the failing message from "+t.showCommand())
	}
	p, ok := topiclog.ParseID(id)
	if !ok || id == "" {
		return refuse("no message has an ID of that form")
	}
	for key := t.checkpointKey(subscriber); ; { // the next read shows whether the write has succeeded
		kv, _, err := t.get(ctx, key)
		if err != nil {
			return err
		}
		if kv == nil {
			return t.noSubscriberError(fmt.Sprintf("topic %q has no subscriber %q", t.name, subscriber))
		}
		at, err := topiclog.DecodeCheckpoint(kv.Value)
		switch {
		case err != nil:
			return t.formatError(fmt.Sprintf("the position of subscriber %q", subscriber), err.Error())
		case at.Position.Compare(p) >= 0:
			return nil
		case at.Next == "":
			return optionError(fmt.Sprintf("the message ID %.80q", id), fmt.Sprintf("subscriber %q is not failing at any message", subscriber),
				"a message that is postponed, or whose handler hangs, cannot be skipped; make the handler return an error, or Reject")
		case at.Next != id:
			return refuse(fmt.Sprintf("subscriber %q has not failed at that message", subscriber))
		}
		at.Position, at.Attempts = p, topiclog.Attempts{Open: at.Open}
		at.Number++
		at.Rejected++
		unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", kv.ModRevision)
		err = t.c.engine.Retry(ctx, fmt.Sprintf("skip a message of topic %q", t.name), session.WithAttemptTimeout(func(ctx context.Context) error {
			_, err := t.c.engine.Etcd.Txn(space.Reserve(ctx)).If(unchanged).Then(clientv3.OpPut(key, at.Encode())).Commit()
			return err
		}))
		if err != nil {
			return err
		}
	}
}
