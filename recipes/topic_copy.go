package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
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

func (c *topicCopy) Replace(kvs []*mvccpb.KeyValue, _ bool) {
	c.log = topiclog.New(kvs, c.skip, time.Now())
}

func (c *topicCopy) Change(events []*clientv3.Event) time.Duration {
	c.log.Apply(events, c.skip, time.Now())
	return 0
}

func (c *topicCopy) Inherit(was topiclog.Log) {
	c.log = was
	c.log.Batches = slices.Clip(was.Batches)
}

func (c *topicCopy) Show(s *line.Shown[topiclog.Log]) { s.Data = c.log }

// await waits until the copy follows the cluster and has a state that is recent enough.
func (t *topic) await(ctx context.Context, recent func(*line.Shown[topiclog.Log]) bool) (*line.Shown[topiclog.Log], error) {
	for now := range t.copy.Watch(ctx) {
		if err := lastingError(now.Fresh); err != nil {
			return nil, fmt.Errorf("read topic %q: %w", t.name, err)
		}
		if now.Fresh.StaleSince.IsZero() && recent(now) {
			return now, nil
		}
	}
	return nil, t.ended(ctx, "read")
}

// current waits until the copy follows the cluster and has revision rev, which must be 0 or that of
// a change of the log.
func (t *topic) current(ctx context.Context, rev int64) (*line.Shown[topiclog.Log], error) {
	return t.await(ctx, func(now *line.Shown[topiclog.Log]) bool { return now.Fresh.Revision >= rev })
}

// A topicOutline is what a majority says of a log, without its messages.
type topicOutline struct {
	bare    topiclog.Log // has no batches
	batches int
	rev     int64 // of the store
}

func (t *topic) outline(ctx context.Context) (o topicOutline, err error) {
	err = t.ask(ctx, line.Bounded(func(ctx context.Context) error {
		r, err := t.c.engine.Etcd.Txn(ctx).Then(clientv3.OpGet(t.logKey(topiclog.CutKey)), clientv3.OpGet(t.logKey(topiclog.TurnKey)),
			clientv3.OpGet(t.logKey(topiclog.BatchKeys), clientv3.WithPrefix(), clientv3.WithCountOnly())).Commit()
		if err != nil {
			return err
		}
		o.bare = topiclog.New(append(line.Ranged(r, 0), line.Ranged(r, 1)...), len(t.logKey("")), time.Now())
		o.batches, o.rev = int(r.Responses[2].GetResponseRange().GetCount()), r.Header.GetRevision()
		return nil
	}))
	return o, err
}

func (o topicOutline) unused() bool { return o.batches == 0 && o.bare.CutRev == 0 && o.bare.Turn == 0 }

// reachedBy reports whether a copy has all that the log had. Batches are only added until cut or turn
// changes. So a copy with the same two keys and as many batches is the same log.
func (o topicOutline) reachedBy(now *line.Shown[topiclog.Log]) bool {
	l := now.Data
	return now.Fresh.Revision >= o.rev || l.CutRev == o.bare.CutRev && l.Turn == o.bare.Turn && len(l.Batches) == o.batches
}

// logAt returns the log as the outline saw it, or a later one. It is the copy that all readers of this
// process share, so many readers cost no more memory than one.
func (t *topic) logAt(ctx context.Context, o topicOutline) (topiclog.Log, error) {
	ctx, cancel := wait.Either(ctx, t.c.engine.Open)
	defer cancel()
	now, err := t.await(ctx, o.reachedBy)
	if err != nil {
		return topiclog.Log{}, err
	}
	return now.Data, nil
}

// lookAt is logAt for a reader that looks once. It opens no copy for a topic without messages, since each
// copy stays for a minute, and names cost nothing.
func (t *topic) lookAt(ctx context.Context, o topicOutline) (topiclog.Log, error) {
	if o.batches == 0 {
		return o.bare, nil
	}
	return t.logAt(ctx, o)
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
	defer t.copy.Use(t.copy.Open()).View.Leave()
	var some []topiclog.Message
	var seen int64 // the newest revision of the copy
	// Only next sees a whole log. So a stuck reader holds on to one batch, and not to all that is dropped meanwhile.
	next := func(now *line.Shown[topiclog.Log]) error {
		if now.Fresh.Revision < seen { // the cluster was set up anew: all its messages are new
			at = now.Data.Begin(topiclog.Start{})
		}
		seen = now.Fresh.Revision
		var newer int
		clear(some)
		if some, newer = at.Next(now.Data, some[:0]); newer != 0 {
			return t.newerError(newer)
		}
		if err := lastingError(now.Fresh); err != nil {
			return fmt.Errorf("read topic %q: %w", t.name, err)
		}
		return nil
	}
	for ctx.Err() == nil {
		var err error
		for now := range t.copy.Watch(ctx) {
			if err = next(now); err != nil || len(some) > 0 {
				break
			}
		}
		for ; err == nil && len(some) > 0 && ctx.Err() == nil; err = next(t.copy.Look()) {
			for _, m := range some {
				if err := each(m); err != nil {
					return err
				}
			}
		}
		if err != nil {
			return err
		}
	}
	return t.ended(ctx, "follow")
}
