package recipes

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/recipes/internal/session"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

const (
	paceShare    = 1.0 / 16           // of a topic's limits, after which PublishAll checks the subscribers again
	paceInterval = checkpointInterval // between two checks while it is slowed down
)

// A pacer keeps PublishAll from outrunning a subscriber that keeps up with Publish. It never waits for a subscriber, so a
// slow one cannot stop a publisher.
type pacer struct {
	mu        sync.Mutex
	checkedAt time.Time     // zero before the first check
	unchecked float64       // the share of the limits that was published since the last check
	outruns   bool          // at that check
	outline   topiclog.Log  // of that check
	writeTime time.Duration // of the last write; 0 if there was none
}

// countPaced returns how many of the first entries the next write may carry: one, while a subscriber is at risk.
func (p *publisher) countPaced(ctx context.Context, entries []topiclog.Entry) int {
	if last, due := p.pacer.beginCheck(len(entries)); due {
		p.pacer.endCheck(p.checkSubscribers(ctx, last))
	}
	n := p.countFitting(entries)
	p.pacer.mu.Lock()
	defer p.pacer.mu.Unlock()
	if p.pacer.outruns {
		n = 1
	}
	p.pacer.unchecked += p.shareOf(entries[:n])
	return n
}

// beginCheck reports whether a check is due before that many messages, and returns the outline of the last one.
func (p *pacer) beginCheck(messages int) (last topiclog.Log, due bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	mayHaveCaughtUp := p.outruns && time.Since(p.checkedAt) >= paceInterval
	isOutdated := p.checkedAt.IsZero() || p.unchecked >= paceShare || mayHaveCaughtUp
	if due = messages > 1 && isOutdated; due {
		p.checkedAt, p.unchecked = time.Now(), 0
	}
	return p.outline, due
}

func (p *pacer) endCheck(outline topiclog.Log, outruns bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outline, p.outruns = outline, outruns
}

func (p *pacer) recordWrite(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writeTime = took
}

// mayOutlast reports whether a subscriber that handles one message in the time of a write would need more than half of
// keep for that many. One batch never counts, since a subscriber stores its position only once a second.
func (p *pacer) mayOutlast(keep time.Duration, messages int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if keep <= 0 || messages <= maxBatchMessages {
		return false
	}
	return p.writeTime == 0 || messages > int64(keep/2/p.writeTime)
}

// shareOf returns the larger of the shares of Bound and of Bytes that entries take.
func (p *publisher) shareOf(entries []topiclog.Entry) float64 {
	size := 0
	for _, e := range entries {
		size += e.Size()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(float64(len(entries))/float64(p.limits.Bound), float64(size)/float64(p.limits.Bytes))
}

// checkSubscribers reports whether half the topic's limits wait for a subscriber, or so many messages that they may
// outlast a Keep. It adopts the stored limits, and leaves errors to the write.
func (p *publisher) checkSubscribers(ctx context.Context, last topiclog.Log) (outline topiclog.Log, atRisk bool) {
	ctx, cancel := context.WithTimeout(ctx, session.RequestTimeout)
	defer cancel()
	checkpoints, locks, err := p.t.subscribers(ctx)
	if err != nil || len(checkpoints) == 0 {
		return topiclog.Log{}, false
	}
	if outline, err = p.t.readOutline(ctx, last); err != nil {
		return last, true
	}
	p.mu.Lock()
	limits := p.configured.Or(outline.Cut.Limits)
	p.limits = limits.Or(topiclog.Defaults())
	p.mu.Unlock()
	return outline, slices.ContainsFunc(p.t.infoOf(outline, checkpoints, locks).Subscribers, func(s TopicSubscriber) bool {
		at, _ := topiclog.ParseID(s.At)
		isRetired := s.Owner == "" && at.Compare(outline.Cut.Last()) < 0 // one that restarts has missed nothing yet
		return !isRetired && (outline.IsHalfFullAfter(at) || p.pacer.mayOutlast(time.Duration(limits.Keep)*time.Second, int64(s.Behind)))
	})
}
