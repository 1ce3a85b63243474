package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/line"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

// A topicCopy is this process's copy of a topic's log. It serves all subscribers of the process. Each
// reads at its own pace, so a slow one holds up nobody and needs no buffer.
type topicCopy struct {
	skip int // length of the prefix
	log  topiclog.Log
}

func (t *topic) openCopy() *line.Copy[topiclog.Log] {
	return line.OpenView(t.c.engine, t.logKey(""), func(v *line.View) *line.Copy[topiclog.Log] {
		return line.NewCopy(v, fmt.Sprintf("topic %q", t.name), &topicCopy{skip: len(v.Prefix)})
	})
}

func (c *topicCopy) Replace(kvs []*mvccpb.KeyValue, _ bool) { c.log = topiclog.New(kvs, c.skip) }

func (c *topicCopy) Change(events []*clientv3.Event) time.Duration {
	c.log.Apply(events, c.skip)
	return 0
}

func (c *topicCopy) Inherit(was topiclog.Log) {
	c.log = was
	c.log.Batches = slices.Clip(was.Batches)
}

func (c *topicCopy) Show(s *line.Shown[topiclog.Log]) { s.Data = c.log }

// current waits until the copy follows the cluster and has revision rev, which must be 0 or that of
// a change of the log.
func (t *topic) current(ctx context.Context, rev int64) (topiclog.Log, error) {
	for now := range t.copy.Watch(ctx) {
		if err := lastingError(now.Fresh); err != nil {
			return topiclog.Log{}, fmt.Errorf("read topic %q: %w", t.name, err)
		}
		if now.Fresh.StaleSince.IsZero() && now.Fresh.Revision >= rev {
			return now.Data, nil
		}
	}
	return topiclog.Log{}, t.ended(ctx, "read")
}

// lastingError returns why a copy will not follow the cluster again, or nil.
func lastingError(f line.Freshness) error {
	if errors.Is(f.Err, ErrClosed) || f.Err != nil && line.Denied(f.Err) {
		return f.Err
	}
	return nil
}

// ended returns the error of a call that has ended with ctx or with the client.
func (t *topic) ended(ctx context.Context, verb string) error {
	if t.c.engine.Open.Err() != nil {
		return line.ClosedError()
	}
	return fmt.Errorf("%s topic %q: %w", verb, t.name, endCause(ctx))
}

// endCause returns ctx's error, together with its cause if that is another.
func endCause(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if errors.Is(cause, err) {
		return cause
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// read calls the function each for every message after the cursor, until it returns an error or ctx
// ends. An outdated copy is the beginning of the log, so it is safe to read on in it.
func (t *topic) read(ctx context.Context, at topiclog.Cursor, each func(topiclog.Message) error) error {
	var some []topiclog.Message
	var seen int64 // the newest revision of the copy
	for now := range t.copy.Watch(ctx) {
		if err := lastingError(now.Fresh); err != nil {
			return fmt.Errorf("read topic %q: %w", t.name, err)
		}
		for ; ctx.Err() == nil; now = t.copy.Look() { // a slow reader does not hold on to what was dropped
			if now.Fresh.Revision < seen { // the cluster was set up anew: all its messages are new
				at = now.Data.Begin(topiclog.Start{})
			}
			seen = now.Fresh.Revision
			var newer int
			clear(some)
			if some, newer = at.Next(now.Data, some[:0]); newer != 0 {
				return t.newerError(newer)
			}
			if len(some) == 0 {
				break
			}
			for _, m := range some {
				if err := each(m); err != nil {
					return err
				}
			}
		}
	}
	return t.ended(ctx, "follow")
}
