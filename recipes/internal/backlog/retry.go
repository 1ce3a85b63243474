package backlog

import (
	"time"

	"github.com/quorate/quorate/internal/rendezvous"
)

const maxRetryStealDelay = time.Minute

// A retry routes an item whose last attempt failed. The cause may be the consumer, so the item prefers another one.
type retry struct {
	hash     uint64        // differs with each attempt, so that two broken consumers cannot keep the item between them
	failedOn uint64        // hash of State.FailedOn
	backoff  time.Duration // up to maxRetryStealDelay
}

// newRetry returns nil unless the item waits for a retry.
func newRetry(it *Item, s State) *retry {
	failed := s.Why != "" || s.FailedOn != ""
	if s.Owner != "" || s.Attempt == 0 || !failed {
		return nil
	}
	return &retry{
		hash:     rendezvous.Weight(it.hash, uint64(s.Attempt)),
		failedOn: rendezvous.Hash(s.FailedOn),
		backoff:  min(s.remainingDelay(0), maxRetryStealDelay),
	}
}

// avoids reports whether the item last failed on the consumer with that hash, and there is another consumer.
func (b *Backlog) avoids(it *Item, consumer uint64) bool {
	return it.retry != nil && it.retry.failedOn == consumer && len(b.hashes) > 1
}

// retryStealDelay returns how long s leaves an item that failed on it to the others. A broken consumer fails fast and
// is always idle, so it must give busy ones time. It does not wait that long for consumers that never take an item.
func (b *Backlog) retryStealDelay(it *Item, s *Share, stealDelay time.Duration) time.Duration {
	for _, p := range b.Consumers {
		if p.active && p.id != s.ID {
			return max(stealDelay*busyStealFactor, it.retry.backoff)
		}
	}
	return stealDelay * busyStealFactor
}
