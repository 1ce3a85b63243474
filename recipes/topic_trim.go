package recipes

import (
	"context"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/line"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

const (
	trimAt     = 1.0 / 32    // a process trims the topic after it has published this fraction of the limits
	trimWaitAt = 1.0 / 16    // from this fraction on, its publishers wait for the trim
	mostDrops  = 100         // batches in one transaction
	trimGrace  = time.Second // how long Close waits for a trim
)

// trimming is what a publisher knows about its topic's limits. publisher.mu guards it.
type trimming struct {
	given     topiclog.Limits // by the handles of this client
	announced bool            // the store has had these
	limits    topiclog.Limits // that count, as far as known

	messages, bytes int       // published since the last trim began
	newest          int64     // revision of the last of them, if known
	due             float64   // the part of the limits at which the next trim begins
	trimmed         time.Time // when the last one began
	trims           bool      // one is under way
	done            wait.News // of its end
}

// want notes the limits of a handle. New ones are stored with the next message.
func (p *publisher) want(l topiclog.Limits) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if l = l.Or(p.given); l != p.given {
		p.given, p.announced, p.limits = l, false, l.Or(p.limits)
	}
}

// partLocked returns which part of the limits this process has published since its last trim.
func (p *publisher) partLocked() float64 {
	return max(float64(p.messages)/float64(p.limits.Bound), float64(p.bytes)/float64(p.limits.Bytes))
}

// count notes what was published, and begins a trim if one is due. rev is 0 if it is not known.
func (p *publisher) count(messages, bytes int, rev int64) {
	p.t.c.publishing.space.count(p.t.c, bytes)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.messages, p.bytes = p.messages+messages, p.bytes+bytes
	p.newest = max(p.newest, rev)
	if p.unannouncedLocked() || p.partLocked() >= p.due || time.Since(p.trimmed).Seconds() >= float64(p.limits.Keep)*trimAt {
		p.beginTrimLocked()
	}
}

// trimSoon begins a trim because the database is full, at most once a second.
func (p *publisher) trimSoon() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.trimmed) >= time.Second {
		p.beginTrimLocked()
	}
}

// beginTrimLocked trims in the background. Close waits a moment for that: else a topic would grow for
// ever if each of its publishers ends after one message.
func (p *publisher) beginTrimLocked() {
	c := p.t.c
	if p.trims || c.begin() != nil {
		return
	}
	p.trims = true
	c.engine.Go(func() { // cannot fail before c.end
		defer c.end()
		ctx, cancel := outlast(c.engine.Context, c.engine.Open, trimGrace)
		defer cancel()
		for p.trimOnce(ctx) {
		}
	})
}

// outlast returns a context that ends with parent, and d after other has ended.
func outlast(parent, other context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	stop := context.AfterFunc(other, func() {
		wait.Sleep(ctx, d)
		cancel()
	})
	return ctx, func() { stop(); cancel() }
}

// trimOnce trims for what was published so far, and reports whether the next trim is due already.
func (p *publisher) trimOnce(ctx context.Context) (again bool) {
	p.mu.Lock()
	messages, bytes, rev, given, announced := p.messages, p.bytes, p.newest, p.given, p.announced
	if p.due = trimAt; p.trimmed.IsZero() {
		p.due *= rand.Float64() // else processes that began together would all trim at the same time, and late
	}
	p.trimmed, p.newest = time.Now(), 0
	p.mu.Unlock()

	limits, stored, err := p.t.trim(ctx, rev, given, announced)
	if err != nil && ctx.Err() == nil {
		p.t.c.engine.Log.Warn("a topic could not be trimmed", "topic", p.t.name, "error", err)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil && p.given == given {
		p.limits, p.announced = limits, stored
	}
	p.messages, p.bytes = p.messages-messages, p.bytes-bytes
	p.trims = ctx.Err() == nil && p.messages > 0 && (p.partLocked() >= p.due || p.given != given)
	p.done.Tell()
	return p.trims
}

// aheadLocked reports whether this process has published so much that it must wait for its trim.
func (p *publisher) aheadLocked() bool { return p.partLocked() >= trimWaitAt }

// unannouncedLocked reports whether this process has limits that the store has not had yet.
func (p *publisher) unannouncedLocked() bool { return !p.announced && p.given != topiclog.Limits{} }

// awaitTrim waits while a trim is under way and needed returns true. needed runs under p.mu.
func (p *publisher) awaitTrim(ctx context.Context, needed func() bool) error {
	for ctx.Err() == nil {
		p.mu.Lock()
		if !p.trims || !needed() {
			p.mu.Unlock()
			return nil
		}
		done := p.done.Next()
		p.mu.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
		case <-p.t.c.engine.Open.Done():
			return ErrClosed
		}
	}
	return endCause(ctx)
}

// trim drops the messages beyond the limits once the copy has revision rev, and returns those
// limits. This client's limits replace the stored ones, unless they were announced before; stored
// says that they are announced now. It repeats its requests until they are answered.
func (t *topic) trim(ctx context.Context, rev int64, given topiclog.Limits, announced bool) (_ topiclog.Limits, stored bool, _ error) {
	upTo := int64(-1) // the newest batch to drop; fixed, so that the trim ends while others publish
	for try := 1; ; {
		tctx, cancel := context.WithTimeout(ctx, line.TryTimeout)
		log, err := t.current(tctx, rev)
		late := tctx.Err() != nil
		cancel()
		if rev = 0; late && ctx.Err() == nil {
			continue // without rev, which may be of a cluster that is gone
		} else if err != nil {
			return topiclog.Limits{}, false, err
		}
		cut := log.Cut
		if cut.Version > topiclog.Version {
			return topiclog.Limits{}, false, t.unreadable("the limits", "a newer version has written them")
		}
		if cut.Limits = given.Or(log.Cut.Limits); announced {
			cut.Limits = log.Cut.Limits.Or(given)
		}
		limits := cut.Limits.Or(topiclog.Defaults())
		drop := log.Batches[:log.Excess(limits, time.Now())]
		if upTo < 0 && len(drop) > 0 {
			upTo = drop[len(drop)-1].Rev
		}
		if drop = batchesBefore(drop, upTo+1); len(drop) == 0 && cut == log.Cut {
			return limits, true, nil
		}
		rev, err = t.drop(ctx, log, cut, drop)
		if line.NoSpace(err) {
			// A full database refuses every put, so neither the count nor the turn can be written.
			if drop = batchesBefore(drop, log.Turn); len(drop) == 0 {
				return limits, announced, nil
			}
			rev, err = t.dropUncounted(ctx, drop)
		}
		if line.Refused(err) || err != nil && !wait.Pause(ctx, try) {
			return topiclog.Limits{}, false, err
		} else if err != nil {
			try++
		}
	}
}

// batchesBefore returns the first batches that are older than rev, as many as one transaction drops.
func batchesBefore(bs []topiclog.Batch, rev int64) []topiclog.Batch {
	n := 0
	for n < min(len(bs), mostDrops) && bs[n].Rev < rev {
		n++
	}
	return bs[:n]
}

// drop deletes the oldest batches and counts their messages, unless another process has changed the
// key "cut". It returns the revision of its own change or of the other's.
func (t *topic) drop(ctx context.Context, log topiclog.Log, cut topiclog.Cut, bs []topiclog.Batch) (int64, error) {
	var ops []clientv3.Op
	for _, b := range bs {
		cut.Count, cut.Rev = cut.Count+int64(b.N), b.Rev
		ops = append(ops, clientv3.OpDelete(t.logKey(b.Key)))
	}
	if len(bs) > 0 && cut.Rev >= log.Turn { // a late try of such a batch would put it again
		ops = append(ops, clientv3.OpPut(t.logKey(topiclog.TurnKey), ""))
	}
	key := t.logKey(topiclog.CutKey)
	ctx, cancel := context.WithTimeout(ctx, line.TryTimeout)
	defer cancel()
	r, err := t.c.engine.Etcd.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", log.CutRev)).
		Then(append(ops, clientv3.OpPut(key, cut.Encode()))...).Else(clientv3.OpGet(key)).Commit()
	switch {
	case err != nil:
		return 0, err
	case r.Succeeded:
		return r.Header.Revision, nil
	}
	return max(rangedKey((*pb.TxnResponse)(r), 0).ModRevision, log.CutRev+1), nil
}

// dropUncounted deletes batches, and returns a revision at which they are gone.
func (t *topic) dropUncounted(ctx context.Context, bs []topiclog.Batch) (int64, error) {
	var ops []clientv3.Op
	for _, b := range bs {
		ops = append(ops, clientv3.OpDelete(t.logKey(b.Key)))
	}
	ctx, cancel := context.WithTimeout(ctx, line.TryTimeout)
	defer cancel()
	r, err := t.c.engine.Etcd.Txn(ctx).Then(ops...).Commit()
	if err != nil {
		return 0, err
	}
	t.c.engine.Log.Warn("the database is full: messages were dropped without being counted", "topic", t.name, "batches", len(bs))
	return r.Header.Revision, nil
}
