package recipes

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/recipes/internal/line"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

const (
	mostBatchMessages = 1000     // so that a line's number has three digits
	mostBatchBytes    = 64 << 10 // a larger message is alone
	mostPublishers    = 1000     // topics of which a client remembers what it has published
)

// publishing is what all topics of a client share.
type publishing struct {
	space topicSpace
	load  publishLoad

	mu      sync.Mutex
	topics  map[string]*publisher
	listing chan struct{} // see readLog
}

func (ps *publishing) listTurn() chan struct{} {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.listing == nil {
		ps.listing = make(chan struct{}, 1)
	}
	return ps.listing
}

// A publisher is one client's state for a topic, shared by all its handles. It puts the messages
// that come at the same time into one batch, and keeps the topic within its limits.
type publisher struct {
	t    *topic
	turn atomic.Int64 // revision of the key turn, as the last refusal told it; 0 if it is not known

	opener atomic.Pointer[topicBatch] // see learnTurn

	mu       sync.Mutex
	open     *topicBatch // takes more messages, and is not sent yet; or nil
	underWay int         // batches that several messages may share
	enough   int         // while callers are waited for: how many; else 0
	moment   *time.Timer // ends that wait
	trimming
}

// of returns the publisher of a handle's topic, and tells it the handle's limits.
func (ps *publishing) of(t *topic) *publisher {
	ps.mu.Lock()
	p := ps.topics[t.name]
	if p == nil {
		if ps.topics == nil || len(ps.topics) >= mostPublishers {
			ps.topics = map[string]*publisher{} // the old ones finish their work, as other processes would
		}
		p = &publisher{t: newTopic(t.c, t.name, TopicOptions{}), trimming: trimming{limits: topiclog.Defaults()}}
		ps.topics[t.name] = p
	}
	ps.mu.Unlock()
	if t.limits != (topiclog.Limits{}) {
		p.want(t.limits)
	}
	return p
}

// An outgoing is a message that is being published.
type outgoing struct {
	topiclog.Entry
	ctx  context.Context
	line int // in its batch, once that is sealed
}

func (t *topic) publish(ctx context.Context, e topiclog.Entry, o PublishOptions) (id string, _ error) {
	if err := t.c.begin(); err != nil {
		return "", err
	}
	defer t.c.end()
	cost := e.Size() + publishCost
	if why := t.c.publishing.load.enter(ctx, cost); why != "" {
		return "", t.busyError(why)
	}
	defer func() { t.c.publishing.load.leave(cost, id != "") }()
	began, p := t.c.engine.Clock.Now(), t.c.publishing.of(t)
	if err := t.c.publishing.space.await(ctx, t); err != nil {
		return "", err
	}
	if err := p.awaitTrim(ctx, p.aheadLocked); err != nil {
		return "", t.notPublished(ctx, began, err)
	}
	t.c.queueing.reached.revision(ctx, t.c.engine, began) // batches need a recent one, and cannot wait for it
	m := &outgoing{Entry: e, ctx: ctx}
	var b *topicBatch
	var err error
	if o.ID == "" && o.Guard == nil {
		b = p.join(m)
		err = b.await(m)
	} else {
		b, err = p.sendAlone(m, o)
	}
	if err != nil {
		return "", t.notPublished(ctx, began, err)
	}
	_ = p.awaitTrim(ctx, p.unannouncedLocked) // so the limits are stored; the message is published in any case
	return topiclog.Place{Rev: b.rev, Key: b.key, Line: m.line}.ID(), nil
}

// sendAlone publishes a message with a condition of its own. It is a batch of one, so that the
// condition refuses no other message.
func (p *publisher) sendAlone(m *outgoing, o PublishOptions) (*topicBatch, error) {
	q := p.t.c.queueing
	for last := new(topicBatch); ; {
		b := p.newBatch()
		b.messages, b.bytes, b.id = []*outgoing{m}, m.Size(), o.ID
		if o.Guard != nil {
			b.guard = append(b.guard, o.Guard.Guard())
		}
		if o.ID != "" {
			var err error
			if b.lease, b.fresh, err = q.windowLease(m.ctx, defaultWindow, 1, last.lease); err != nil {
				return nil, err
			}
		}
		b.send()
		if err := b.await(m); !line.LeaseGone(err) || errors.Is(err, ErrUnknownOutcome) {
			return b, err
		}
		last = b // the machine slept, say; take another lease
	}
}

// join adds a message to the open batch. No message waits for a batch to fill: the first one is sent at
// once, and those that come until it is answered are the next batch.
func (p *publisher) join(m *outgoing) *topicBatch {
	p.mu.Lock()
	var full, due *topicBatch
	if b := p.open; b != nil && (len(b.messages) >= min(mostBatchMessages, p.limits.Bound/16) || b.bytes+m.Size() > min(mostBatchBytes, p.limits.Bytes/16)) {
		full = p.takeLocked()
	}
	if p.open == nil {
		p.open = p.newBatch()
		p.open.shared = true
	}
	b := p.open
	b.messages, b.bytes = append(b.messages, m), b.bytes+m.Size()
	if p.underWay == 0 && len(b.messages) >= p.enough {
		due = p.takeLocked()
	}
	p.mu.Unlock()
	full.send()
	due.send()
	return b
}

// takeLocked closes the open batch and returns it, or nil. The caller must send it.
func (p *publisher) takeLocked() *topicBatch {
	if p.moment != nil {
		p.moment.Stop()
	}
	b := p.open
	p.open, p.enough, p.moment = nil, 0, nil
	if b != nil {
		p.underWay++
	}
	return b
}

// next sends the open batch after another has ended. If the ended batch had several callers, next
// first waits for them, for a quarter of its round trip at most. They often publish again, and each
// round costs all members work.
func (p *publisher) next(callers int, took time.Duration) {
	p.mu.Lock()
	var due *topicBatch
	switch p.underWay--; {
	case p.underWay > 0:
	case callers < 2 || took <= 0:
		due = p.takeLocked()
	default:
		if p.enough = callers; p.open != nil {
			p.enough += len(p.open.messages)
		}
		var moment *time.Timer
		moment = time.AfterFunc(min(took/4, longestMoment), func() {
			p.mu.Lock()
			var due *topicBatch
			if p.moment == moment {
				due = p.takeLocked()
			}
			p.mu.Unlock()
			due.send()
		})
		p.moment = moment
	}
	p.mu.Unlock()
	due.send()
}

// leave takes a message out of its batch. It returns false if the batch may have been sent.
func (b *topicBatch) leave(m *outgoing) bool {
	b.p.mu.Lock()
	defer b.p.mu.Unlock()
	if b.sealed {
		return false
	}
	b.messages = slices.DeleteFunc(b.messages, func(o *outgoing) bool { return o == m })
	b.bytes -= m.Size()
	if len(b.messages) == 0 && b.p.open == b {
		b.p.open = nil
	}
	return true
}

// await waits for the batch's end, until the message's context ends or the client closes.
func (b *topicBatch) await(m *outgoing) error {
	var err error
	select {
	case <-b.ended:
		return b.err
	case <-m.ctx.Done():
		err = endCause(m.ctx)
	case <-b.p.t.c.engine.Open.Done():
		err = ErrClosed
	}
	if b.leave(m) {
		return err
	}
	t := time.NewTimer(withdrawPatience)
	defer t.Stop()
	select {
	case <-b.ended:
		if b.err == nil {
			return nil
		}
		return errors.Join(err, b.err)
	case <-t.C:
		return errors.Join(err, ErrUnknownOutcome)
	}
}
