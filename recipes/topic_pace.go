package recipes

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/recipes/internal/session"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

const (
	paceShare    = 1.0 / 16           // of a topic's limits, after which PublishAll checks the subscribers again
	paceInterval = checkpointInterval // between two checks while it is slowed down
)

// A pacer keeps PublishAll from overrunning a subscriber that keeps up with Publish. While a subscriber is at risk of
// missing messages, each write carries one message, as with Publish. A pacer never waits for a subscriber, so a slow one
// cannot stop a publisher. publisher.mu guards it.
type pacer struct {
	checkedAt      time.Time     // when the last check of the subscribers began; zero before the first
	uncheckedShare float64       // the share of the topic's limits that was published since then
	isThrottled    bool          // the last check found a subscriber at risk
	lastLog        topiclog.Log  // as that check read it, without the messages
	writeTime      time.Duration // how long the last write took; 0 if there was none
}

// isCheckDue reports whether a subscriber may have fallen behind since the last check, or may have caught up.
func (p *pacer) isCheckDue() bool {
	mayHaveCaughtUp := p.isThrottled && time.Since(p.checkedAt) >= paceInterval
	return p.checkedAt.IsZero() || p.uncheckedShare >= paceShare || mayHaveCaughtUp
}

// countPaced returns how many of the first entries the next write may carry.
func (p *publisher) countPaced(ctx context.Context, entries []topiclog.Entry) int {
	if len(entries) > 1 { // a single message cannot be slowed down
		p.maybeCheckSubscribers(ctx)
	}
	n := p.countFitting(entries)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pacer.isThrottled {
		n = 1
	}
	p.pacer.uncheckedShare += p.shareOfLocked(entries[:n])
	return n
}

// maybeCheckSubscribers updates the pacer if a check is due. Concurrent callers use the former result meanwhile.
func (p *publisher) maybeCheckSubscribers(ctx context.Context) {
	p.mu.Lock()
	if !p.pacer.isCheckDue() {
		p.mu.Unlock()
		return
	}
	p.pacer.checkedAt, p.pacer.uncheckedShare = time.Now(), 0
	last := p.pacer.lastLog
	p.mu.Unlock()

	log, atRisk := p.checkSubscribers(ctx, last)

	p.mu.Lock()
	defer p.mu.Unlock()
	p.pacer.lastLog, p.pacer.isThrottled = log, atRisk
}

func (p *publisher) recordWriteTime(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pacer.writeTime = took
}

// mayOutlast reports whether a subscriber that handles one message in each writeTime would need more than half of keep
// for its backlog. One batch never counts, since a subscriber stores its position only once a second.
func mayOutlast(keep, writeTime time.Duration, backlog int64) bool {
	if keep <= 0 || backlog <= maxBatchMessages {
		return false
	}
	return writeTime == 0 || backlog > int64(keep/2/writeTime)
}

// shareOfLocked returns the larger of the shares of Bound and of Bytes that entries take.
func (p *publisher) shareOfLocked(entries []topiclog.Entry) float64 {
	size := 0
	for _, e := range entries {
		size += e.Size()
	}
	return max(float64(len(entries))/float64(p.limits.Bound), float64(size)/float64(p.limits.Bytes))
}

// checkSubscribers reports whether half the topic's limits wait for a subscriber, or so many messages that they may
// outlast a Keep. It adopts the stored limits, and leaves errors to the write.
func (p *publisher) checkSubscribers(ctx context.Context, last topiclog.Log) (log topiclog.Log, atRisk bool) {
	ctx, cancel := context.WithTimeout(ctx, session.RequestTimeout)
	defer cancel()
	checkpoints, locks, err := p.t.subscribers(ctx)
	if err != nil || len(checkpoints) == 0 {
		return topiclog.Log{}, false
	}
	if log, err = p.t.readOutline(ctx, last); err != nil {
		return last, true
	}
	p.mu.Lock()
	limits := p.configured.Or(log.Cut.Limits)
	p.limits = limits.Or(topiclog.Defaults())
	keep, writeTime := time.Duration(limits.Keep)*time.Second, p.pacer.writeTime
	p.mu.Unlock()
	return log, slices.ContainsFunc(p.t.infoOf(log, checkpoints, locks).Subscribers, func(s TopicSubscriber) bool {
		at, _ := topiclog.ParseID(s.At)
		isRetired := s.Owner == "" && at.Compare(log.Cut.Last()) < 0 // one that restarts has missed nothing yet
		return !isRetired && (log.IsHalfFullAfter(at) || mayOutlast(keep, writeTime, int64(s.Behind)))
	})
}
