package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/line"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

// SubscribeOptions are options for Subscribe, Follow and Last. The zero value is ready to use.
type SubscribeOptions struct {
	// Only chooses messages by their path. "+" matches one part, and a final "/" matches everything
	// below: web/+/errors, or web/. If empty, all messages are chosen, also those without a path.
	Only string

	// Since begins with the first kept message that was published at this time or later, by its
	// publisher's clock. After begins after the message with this ID. A subscriber that has a
	// stored position resumes there, and ignores both fields.
	Since time.Time
	After string

	// TTL and Owner apply to the lock that Subscribe holds on the subscriber's name; see
	// LockOptions.
	TTL   time.Duration
	Owner string
}

// A Message is a value that was published in a topic.
type Message[T any] struct {
	ID     string    `json:"id"`     // later messages have greater IDs
	Number int64     `json:"number"` // 1, 2, 3 … without gaps, the same for all subscribers
	Path   string    `json:"path,omitempty"`
	At     time.Time `json:"at"` // when it was published, by its publisher's clock
	Value  T         `json:"value"`

	// Missed is how many messages right before this one were dropped before this subscriber had
	// them, whatever their paths. It is too low in two cases. If the message named by
	// SubscribeOptions.After was dropped too, Missed is 1, however many were dropped. And a full
	// database cannot count dropped messages; then later Numbers are too low as well.
	Missed int64 `json:"missed,omitempty"`

	// Attempt is how often this process has called the handler for it, including this time. It is 0
	// outside Subscribe.
	Attempt int `json:"attempt,omitempty"`

	held *Held // the subscriber's lock; nil outside Subscribe
	ops  []clientv3.Op
}

// messageOf returns a message as users see it. The error says why its value is not a T.
func messageOf[T any](m topiclog.Message) (*Message[T], error) {
	out := &Message[T]{ID: m.Place.ID(), Number: m.Number, Path: m.Path, At: time.UnixMilli(m.At), Missed: m.Missed}
	if err := json.Unmarshal(m.Value, &out.Value); err != nil {
		var none T
		out.Value = none
		return out, fmt.Errorf("message %s is not a %T: %w", out.ID, none, err)
	}
	return out, nil
}

// start checks the options, and returns where they begin.
func (t *topic) start(o SubscribeOptions) (topiclog.Start, error) {
	after, ok := topiclog.ParseID(o.After)
	switch why := topiclog.CheckPattern(o.Only); {
	case t.err != nil:
		return topiclog.Start{}, t.err
	case why != "":
		return topiclog.Start{}, optionError(fmt.Sprintf("the pattern %.80q", o.Only), why, `write "+" for one part, and "/" at the end for all below: web/+/errors, or web/`)
	case !ok:
		return topiclog.Start{}, t.idError(o.After, "no message has an ID of that form")
	}
	return topiclog.Start{After: after, Since: o.Since}, nil
}

// ask reads something of the topic, and repeats that until the server answers.
func (t *topic) ask(ctx context.Context, read func(context.Context) error) error {
	if t.err != nil {
		return t.err
	}
	return t.c.engine.Ask(ctx, fmt.Sprintf("read topic %q", t.name), read)
}

// get reads a key, which is nil if there is none, and the revision that the store has reached.
func (t *topic) get(ctx context.Context, key string) (kv *mvccpb.KeyValue, rev int64, err error) {
	err = t.ask(ctx, line.Bounded(func(ctx context.Context) error {
		r, err := t.c.engine.Etcd.Get(ctx, key)
		if err != nil {
			return err
		}
		if rev = r.Header.GetRevision(); len(r.Kvs) > 0 {
			kv = r.Kvs[0]
		}
		return nil
	}))
	return kv, rev, err
}

// checkReached refuses a position that the store has not reached: a reader would skip all messages
// up to it.
func (t *topic) checkReached(p topiclog.Place, rev int64) error {
	if p.Rev > rev {
		return t.idError(p.ID(), "this cluster has not issued that ID")
	}
	return nil
}

// Follow yields the messages that are published after it was called, in order, or those from
// SubscribeOptions.Since or After on. It has no name, and nothing is remembered. The call waits until
// the cluster has answered once.
//
// It yields nothing while the cluster does not answer, and then goes on where it was. When ctx ends or
// the client is closed, the last pair has the error and no message. If a value is not a T, its pair
// has both an error and the message, and you may go on.
func (t *Topic[T]) Follow(ctx context.Context, opts ...SubscribeOptions) iter.Seq2[*Message[T], error] {
	o := firstOption(opts)
	at, err := t.t.beginFollow(ctx, o)
	return func(yield func(*Message[T], error) bool) {
		if err != nil {
			yield(nil, err)
			return
		}
		ctx, cancel := wait.Either(ctx, t.t.c.engine.Open)
		defer cancel()
		var missed int64
		err := t.t.read(ctx, at, func(m topiclog.Message) error {
			if missed += m.Missed; !topiclog.Matches(o.Only, m.Path) {
				return nil
			}
			if ctx.Err() != nil {
				return t.t.ended(ctx, "follow")
			}
			if m.Missed, missed = missed, 0; !yield(messageOf[T](m)) {
				return errEnoughRead
			}
			return nil
		})
		if !errors.Is(err, errEnoughRead) {
			yield(nil, err)
		}
	}
}

var errEnoughRead = errors.New("the reader wants no more")

func (t *topic) beginFollow(ctx context.Context, o SubscribeOptions) (topiclog.Cursor, error) {
	start, err := t.start(o)
	if err != nil {
		return topiclog.Cursor{}, err
	}
	cut, rev, err := t.get(ctx, t.logKey(topiclog.CutKey))
	if err == nil {
		err = t.checkReached(start.After, rev)
	}
	if err != nil {
		return topiclog.Cursor{}, err
	}
	if o.Since.IsZero() && o.After == "" {
		start.Rev = rev
	}
	return t.begin(ctx, start, cut)
}

// begin returns a cursor at the start. The copy must contain the key "cut" as it was just read. So
// messages that were dropped before the reader began do not count as missed.
func (t *topic) begin(ctx context.Context, start topiclog.Start, cut *mvccpb.KeyValue) (topiclog.Cursor, error) {
	ctx, cancel := wait.Either(ctx, t.c.engine.Open)
	defer cancel()
	log, err := t.current(ctx, cut.GetModRevision())
	return log.Begin(start), err
}

// Last asks the server for the newest n messages that the options choose, and returns them in order.
// It reads the whole topic. A value that is not a T is returned as the zero value.
func (t *Topic[T]) Last(ctx context.Context, n int, opts ...SubscribeOptions) ([]*Message[T], error) {
	o := firstOption(opts)
	start, err := t.t.start(o)
	if err != nil {
		return nil, err
	}
	log, err := t.t.readLog(ctx)
	if err != nil {
		return nil, err
	}
	var chosen, some []topiclog.Message
	var missed int64
	for at, newer := log.Begin(start), 0; ; {
		if some, newer = at.Next(log, some[:0]); newer != 0 {
			return nil, t.t.newerError(newer)
		} else if len(some) == 0 {
			break
		}
		for _, m := range some {
			if missed += m.Missed; topiclog.Matches(o.Only, m.Path) {
				m.Missed, missed = missed, 0
				chosen = append(chosen, m)
				if len(chosen) > n {
					chosen = chosen[1:]
				}
			}
		}
	}
	ms := make([]*Message[T], len(chosen))
	for i, m := range chosen {
		ms[i], _ = messageOf[T](m)
	}
	return ms, nil
}

// readLog returns the log as the server has it.
func (t *topic) readLog(ctx context.Context) (log topiclog.Log, err error) {
	err = t.ask(ctx, func(ctx context.Context) error {
		kvs, _, err := t.c.engine.Snapshot(ctx, t.logKey(""))
		log = topiclog.New(kvs, len(t.logKey("")))
		return err
	})
	return log, err
}
