package zookeeper

import "time"

// How the quota is shared out. The quota also counts what was deleted in the last minute, and then refuses all
// writes for up to a minute. So the servers together stay below it: a flood is slowed down, and not stopped.
const (
	treeShare      = 8  // the tree may take an eighth
	logShare       = 4  // normal writes stop while the log takes a quarter, so that a checkpoint has room
	allowanceShare = 32 // see allowance
)

func (s *server) treeLimit() int64 { return s.Quota / treeShare }

// budget returns the bytes by which the log may grow in a minute. One minute can use two budgets: a burst, and the
// steady flow. Checkpoints add as much again.
func (s *server) budget() int64 { return max(s.Quota-4*s.log.base.bytes, s.Quota/2) / 4 }

// mayWrite returns how many bytes the normal write queue may write now, or how long it must wait.
func (s *server) mayWrite(now time.Time) (bytes int, pause time.Duration) {
	if !s.clockReady(now) {
		return 0, 50 * time.Millisecond
	}
	if s.log.unsaved() > s.Quota/logShare {
		s.troubles.unsaved = now
		return 0, 50 * time.Millisecond
	}
	most, pause := s.pace.take(now, s.budget())
	if pause > 0 {
		s.troubles.paced = now.Add(pause)
	}
	return int(min(most, entryBytes)), pause
}

// A bucket holds the bytes that were written lately. One budget drains away in a minute.
type bucket struct {
	bytes float64
	at    time.Time
}

func (b *bucket) spend(now time.Time, bytes, budget int64) {
	b.bytes = max(0, b.bytes-now.Sub(b.at).Minutes()*float64(budget)) + float64(bytes)
	b.at = now
}

// A pace is the rate limiter of the normal write queue. Its bucket counts the entries of all servers.
type pace struct {
	bucket
	drainedAt time.Time // when the debt that this server found last has drained

	writers  map[string]bool // the servers that have written since this one last found no debt
	ownAt    time.Time       // when this server's last normal entry came
	ownBytes int64           // and its size
}

// wrote takes note of a server's entry. own is set for entries from this server's normal write queue.
func (p *pace) wrote(now time.Time, server string, bytes int64, own bool) {
	if p.writers == nil {
		p.writers = map[string]bool{}
	}
	p.writers[server] = true
	if own {
		p.ownAt, p.ownBytes = now, bytes
	}
}

// take returns how many bytes the server may write now, or how long it must wait.
//
// A server that finds a debt writes a little, and then waits at most until that debt has drained. It does not
// look again. Servers that waited for the debt to vanish would starve each other.
//
// The buckets differ, since a server starts with an empty one. That server may then keep the others in debt for
// ever. So half of the budget is split evenly among the writers, and a server may use its share despite any debt.
func (p *pace) take(now time.Time, budget int64) (bytes int64, pause time.Duration) {
	drains := func(bytes float64) time.Duration {
		return time.Duration(bytes / float64(budget) * float64(time.Minute))
	}
	share := p.ownAt.Add(drains(float64(2 * int64(len(p.writers)) * p.ownBytes)))
	if pause := min(p.drainedAt.Sub(now), share.Sub(now)); pause > 0 {
		return 0, pause
	}
	p.spend(now, 0, budget)
	debt := p.bytes - float64(budget)
	if debt < 0 {
		clear(p.writers)
	}
	p.drainedAt = now.Add(drains(debt))
	return max(int64(-debt), budget/600), 0
}

// An allowance bounds what the clients of one server send through the urgent write queue, since any client can send
// deletes without end. Its bucket has only their requests.
type allowance struct{ bucket }

func (a *allowance) take(now time.Time, bytes, budget int64) bool {
	if a.spend(now, 0, budget); a.bytes+float64(bytes) > float64(budget) {
		return false
	}
	a.spend(now, bytes, budget)
	return true
}
