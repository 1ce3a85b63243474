package recipes

import (
	"context"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/space"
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

// begunAnew notes that the topic is new. If it was removed, its limits went with it.
func (p *publisher) begunAnew() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.announced, p.limits = false, p.given.Or(topiclog.Defaults())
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

	limits, stored, err := p.t.trim(ctx, trimJob{rev: rev, given: given, announced: announced})
	if err != nil && ctx.Err() == nil && !line.NoSpace(err) { // a publisher hears of that itself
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

// A trimJob says what one trim does.
type trimJob struct {
	rev       int64           // that the copy must have first; 0 or that of a change of the log
	given     topiclog.Limits // of this client; they replace the stored ones, unless they were announced before
	announced bool
	all       int64 // if not 0, all batches up to this revision are dropped, whatever the limits
}

// trim drops the messages beyond the limits, and returns those limits. stored says that the given limits
// are announced now. It repeats its requests until they are answered. If even the reserve of a full store
// refuses it, the messages stay: none is dropped without being counted.
func (t *topic) trim(ctx context.Context, j trimJob) (_ topiclog.Limits, stored bool, _ error) {
	upTo := int64(-1) // the newest batch to drop; fixed, so that the trim ends while others publish
	for try, rev := 1, j.rev; ; {
		tctx, cancel := context.WithTimeout(ctx, line.TryTimeout)
		now, err := t.current(tctx, rev)
		late := tctx.Err() != nil
		cancel()
		if rev = 0; late && ctx.Err() == nil {
			continue // without rev, which may be of a cluster that is gone
		} else if err != nil {
			return topiclog.Limits{}, false, err
		}
		log, cut := now.Data, now.Data.Cut
		if cut.Version > topiclog.Version {
			return topiclog.Limits{}, false, t.unreadable("the limits", "a newer version has written them")
		}
		if cut.Limits = j.given.Or(log.Cut.Limits); j.announced {
			cut.Limits = log.Cut.Limits.Or(j.given)
		}
		limits := cut.Limits.Or(topiclog.Defaults())
		if j.announced && log.CutRev == 0 && log.Born == 0 && len(log.Batches) == 0 {
			return limits, false, nil // the topic was removed, and its limits must not bring it back
		}
		drop := log.Batches[:log.Excess(limits, time.Now())]
		if j.all != 0 {
			drop, upTo = log.Batches, j.all
		} else if upTo < 0 && len(drop) > 0 {
			upTo = drop[len(drop)-1].Rev
		}
		if drop = batchesBefore(drop, upTo+1); len(drop) == 0 && cut == log.Cut {
			return limits, true, nil
		}
		rev, err = t.drop(ctx, log, cut, drop)
		switch {
		case line.Refused(err) || err != nil && !wait.Pause(ctx, try):
			return topiclog.Limits{}, false, err
		case err != nil:
			try++
		case rev == 0: // so the log has changed since this state of the copy
			rev = now.Fresh.Revision + 1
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

// drop deletes the oldest batches and counts their messages. It returns the revision of that change, or 0
// if another process has trimmed or removed the topic first.
func (t *topic) drop(ctx context.Context, log topiclog.Log, cut topiclog.Cut, bs []topiclog.Batch) (int64, error) {
	key, turn := t.logKey(topiclog.CutKey), t.logKey(topiclog.TurnKey)
	ifs := []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(key), "=", log.CutRev), clientv3.Compare(clientv3.CreateRevision(turn), "=", log.Born)}
	var ops []clientv3.Op
	for _, b := range bs {
		cut.Count, cut.Rev = cut.Count+int64(b.N), b.Rev
		ops = append(ops, clientv3.OpDelete(t.logKey(b.Key)))
	}
	if len(bs) > 0 {
		cut.ID = bs[len(bs)-1].End().ID()
		ifs = append(ifs, clientv3.Compare(clientv3.CreateRevision(t.logKey(bs[0].Key)), "=", bs[0].Rev)) // a topic may have neither of the two keys
		ctx = space.Reserve(ctx)
	}
	if len(bs) > 0 && cut.Rev >= log.Turn { // a late try of such a batch would put it again
		ops = append(ops, clientv3.OpPut(turn, ""))
	}
	ctx, cancel := context.WithTimeout(ctx, line.TryTimeout)
	defer cancel()
	r, err := t.c.engine.Etcd.Txn(ctx).If(ifs...).Then(append(ops, clientv3.OpPut(key, cut.Encode()))...).Commit()
	if err != nil || !r.Succeeded {
		return 0, err
	}
	return r.Header.Revision, nil
}
