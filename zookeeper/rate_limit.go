package zookeeper

import "time"

// How the quota is shared out. The quota also counts what was deleted in the last minute, and then refuses all
// writes for up to a minute. So the servers together stay below it: a flood is slowed down, and not stopped.
const (
	treeShare   = 8  // the tree may take an eighth
	logShare    = 4  // normal writes stop while the log takes a quarter, so that a checkpoint has space
	urgentShare = 32 // see urgentLimiter
)

func (s *server) treeLimit() int64 { return s.Quota / treeShare }

// budget returns the bytes by which the log may grow in a minute. One minute can use two budgets: a burst, and the
// steady flow. Checkpoints add as much again.
func (s *server) budget() int64 { return max(s.Quota-4*s.log.base.bytes, s.Quota/2) / 4 }

// writeAllowance returns how many bytes the normal write queue may write now, or how long it must wait.
func (s *server) writeAllowance(now time.Time) (bytes int, delay time.Duration) {
	if !s.clockReady(now) {
		return 0, 50 * time.Millisecond
	}
	if s.log.unsaved() > s.Quota/logShare {
		s.symptoms.unsaved = now
		return 0, 50 * time.Millisecond
	}
	allowed, delay := s.limiter.take(now, s.budget())
	if delay > 0 {
		s.symptoms.throttled = now.Add(delay)
	}
	return int(min(allowed, maxBatchBytes)), delay
}

// A leakyBucket holds the bytes that were written lately. One budget drains away in a minute.
type leakyBucket struct {
	bytes     float64
	updatedAt time.Time
}

func (b *leakyBucket) spend(now time.Time, bytes, budget int64) {
	b.bytes = max(0, b.bytes-now.Sub(b.updatedAt).Minutes()*float64(budget)) + float64(bytes)
	b.updatedAt = now
}

// A rateLimiter throttles the normal write queue. Its bucket counts the entries of all servers.
type rateLimiter struct {
	leakyBucket
	drainedAt time.Time // when the debt that this server found last has drained

	writers  map[string]bool // the servers that have written since this one last found no debt
	ownAt    time.Time       // when this server's last normal entry came
	ownBytes int64           // and its size
}

// recordWrite records a server's entry. own is set for entries from this server's normal write queue.
func (l *rateLimiter) recordWrite(now time.Time, server string, bytes int64, own bool) {
	if l.writers == nil {
		l.writers = map[string]bool{}
	}
	l.writers[server] = true
	if own {
		l.ownAt, l.ownBytes = now, bytes
	}
}

// take returns how many bytes the server may write now, or how long it must wait.
//
// A server that finds a debt writes a little, and then waits at most until that debt has drained, without rechecking.
// Servers that waited for the debt to vanish would starve each other.
//
// The buckets differ, since a server starts with an empty one. That server may then keep the others in debt for
// ever. So half of the budget is split evenly among the writers, and a server may use its share despite any debt.
func (l *rateLimiter) take(now time.Time, budget int64) (bytes int64, delay time.Duration) {
	drainTime := func(bytes float64) time.Duration {
		return time.Duration(bytes / float64(budget) * float64(time.Minute))
	}
	share := l.ownAt.Add(drainTime(float64(2 * int64(len(l.writers)) * l.ownBytes)))
	if delay := min(l.drainedAt.Sub(now), share.Sub(now)); delay > 0 {
		return 0, delay
	}
	l.spend(now, 0, budget)
	debt := l.bytes - float64(budget)
	if debt < 0 {
		clear(l.writers)
	}
	l.drainedAt = now.Add(drainTime(debt))
	return max(int64(-debt), budget/600), 0
}

// An urgentLimiter bounds what the clients of one server send through the urgent write queue, since any client can send
// deletes without end. Its bucket has only their requests.
type urgentLimiter struct{ leakyBucket }

func (l *urgentLimiter) take(now time.Time, bytes, budget int64) bool {
	l.spend(now, 0, budget)
	if l.bytes+float64(bytes) > float64(budget) {
		return false
	}
	l.spend(now, bytes, budget)
	return true
}
