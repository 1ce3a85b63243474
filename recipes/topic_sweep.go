package recipes

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/line"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

// TrimTopics drops the messages that are older than their topic's Keep, in all topics. No subscriber gets
// such messages, but a topic without a publisher goes on storing them. Nodes call TrimTopics twice a
// minute, so only a program on another etcd needs to. It reads one batch of messages for each topic.
func (c *Client) TrimTopics(ctx context.Context) error {
	ctx, cancel := wait.Either(ctx, c.engine.Open)
	defer cancel()
	var failed error
	err := c.eachTopic(ctx, func(t *topic) error {
		due, err := t.hasExpired(ctx)
		if due {
			_, _, err = t.trim(ctx, trimJob{announced: true})
		}
		if failed == nil { // one topic's trouble keeps no other from being trimmed
			failed = line.Advised(err)
		}
		return nil
	}, clientv3.WithSerializable())
	return errors.Join(err, failed)
}

// hasExpired reports whether the first batch is older than Keep. It asks only the nearest member, since the
// trim decides again. Keys begin with a recent revision, so the first key is among the oldest batches.
func (t *topic) hasExpired(ctx context.Context) (bool, error) {
	var kvs []*mvccpb.KeyValue
	err := t.ask(ctx, line.Bounded(func(ctx context.Context) error {
		r, err := t.c.engine.Etcd.Txn(ctx).Then(
			clientv3.OpGet(t.logKey(topiclog.CutKey), clientv3.WithSerializable()),
			clientv3.OpGet(t.logKey(topiclog.BatchKeys), clientv3.WithPrefix(), clientv3.WithLimit(1), clientv3.WithSerializable()),
		).Commit()
		if err == nil {
			kvs = append(line.Ranged(r, 0), line.Ranged(r, 1)...)
		}
		return err
	}))
	log := topiclog.New(kvs, len(t.logKey("")), time.Now())
	return log.Excess(log.Cut.Limits.Or(topiclog.Defaults()), time.Now()) > 0, err
}
