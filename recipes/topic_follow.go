package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/payload"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/line"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

// SubscribeOptions are options for Subscribe, Follow and Last. The zero value is ready to use.
type SubscribeOptions struct {
	// Only chooses messages by their path. "+" matches one part, and a final "/" matches everything
	// below: web/+/errors, or web/. If empty, all messages are chosen, also those without a path. The
	// wildcards of other systems, such as "*", "#" and ">", are refused.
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
	// them, or became older than TopicOptions.Keep, whatever their paths. If the message named by
	// SubscribeOptions.After was dropped too, Missed is 1, however many were dropped.
	Missed int64 `json:"missed,omitempty"`

	// Attempt is how often this process has called the handler for it, including this time. It is 0
	// outside Subscribe.
	Attempt int `json:"attempt,omitempty"`

	Traceparent string `json:"traceparent,omitempty"` // see PublishOptions.Traceparent
	Tracestate  string `json:"tracestate,omitempty"`

	held *Held // the subscriber's lock; nil outside Subscribe
	ops  []clientv3.Op
}

// messageOf returns a message as users see it. The error says why its value is not a T.
func messageOf[T any](m topiclog.Message) (*Message[T], error) {
	out := &Message[T]{ID: m.Place.ID(), Number: m.Number, Path: m.Path, At: time.UnixMilli(m.At), Missed: m.Missed, Traceparent: m.Trace, Tracestate: m.TraceState}
	stored := payload.FromLine(m.Value)
	if shared, ok := any(&out.Value).(*payload.Shared); ok {
		if json.Valid(stored) { // else it was written by hand
			*shared = stored
		}
		return out, nil
	}
	if err := payload.Decode(stored, &out.Value); err != nil {
		var none T
		out.Value = none
		return out, fmt.Errorf("message %s is not a %T: %w", out.ID, none, err)
	}
	return out, nil
}

// start checks the options, and returns where they begin.
func (t *topic) start(o SubscribeOptions) (topiclog.Start, error) {
	start, ok := topiclog.ParseStart(o.After)
	switch why := topiclog.CheckPattern(o.Only); {
	case t.err != nil:
		return topiclog.Start{}, t.err
	case why != "":
		return topiclog.Start{}, optionError(fmt.Sprintf("the pattern %.80q", o.Only), why, `write "+" for one part, and "/" at the end for all below: web/+/errors, or web/`)
	case !ok:
		return topiclog.Start{}, t.idError(o.After, "no message has an ID of that form")
	}
	start.Since = o.Since
	return start, nil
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
		choice := topiclog.Choice{Only: o.Only}
		err := t.t.read(ctx, at, func(m topiclog.Message) error {
			if !choice.Take(&m, time.Now()) {
				return nil
			}
			if ctx.Err() != nil {
				return t.t.ended(ctx, "follow")
			}
			if !yield(messageOf[T](m)) {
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
	now, err := t.outline(ctx)
	if err != nil {
		return topiclog.Cursor{}, err
	}
	if o.Since.IsZero() && o.After == "" {
		start.Rev = now.rev
	}
	return t.begin(ctx, start, now)
}

// begin returns a cursor at the start, in a log that is not older than the outline. So messages that were
// dropped before the reader began do not count as missed.
func (t *topic) begin(ctx context.Context, start topiclog.Start, now topicOutline) (topiclog.Cursor, error) {
	if err := cmp.Or(t.checkMeant(now), t.checkReached(start.After, now.rev)); err != nil {
		return topiclog.Cursor{}, err
	}
	log, err := t.logAt(ctx, now)
	start.Now = time.Now()
	return log.Begin(start), err
}

// Last returns the newest n messages that the options choose, in order. It sees all that was published
// before the call. A value that is not a T is returned as the zero value.
func (t *Topic[T]) Last(ctx context.Context, n int, opts ...SubscribeOptions) ([]*Message[T], error) {
	o := firstOption(opts)
	start, err := t.t.start(o)
	if err != nil {
		return nil, err
	}
	now, err := t.t.outline(ctx)
	if err == nil {
		err = t.t.checkMeant(now)
	}
	if err != nil {
		return nil, err
	}
	log, err := t.t.lookAt(ctx, now)
	if err != nil {
		return nil, err
	}
	var chosen, some []topiclog.Message
	choice := topiclog.Choice{Only: o.Only}
	start.Now = time.Now()
	for at, newer := log.Begin(start), 0; ; {
		if some, newer = at.Next(log, some[:0]); newer != 0 {
			return nil, t.t.newerError(newer)
		} else if len(some) == 0 {
			break
		}
		for _, m := range some {
			if choice.Take(&m, start.Now) {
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
