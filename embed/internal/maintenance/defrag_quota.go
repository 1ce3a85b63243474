package maintenance

import "time"

const (
	assumedDefragRate = 32 << 20 // bytes per second; sets the length of a member's turn

	alarmRecurrenceWindow = 3 * time.Second // an alarm that recurs this soon was disarmed too early
	maxDisarmBackoff      = time.Minute
)

// A quotaSample is the input of quotaPolicy. Sizes are in bytes.
type quotaSample struct {
	at                 time.Time
	size, inUse, quota int64
	leader             bool
	alarmed            bool // etcd's NOSPACE alarm is active
	rank               int  // how many members have a lower ID
}

func (s quotaSample) hasHeadroom() bool { return s.size <= s.quota/8*7 }
func (s quotaSample) isFull() bool      { return s.size >= s.quota-s.quota/64 }

// isFragmented reports whether only free pages have pushed the file to the quota. A compaction does that to a full
// database, since it copies each page that it changes. It is never true right after a defragmentation.
func (s quotaSample) isFragmented() bool {
	halfReserve := s.quota / 32
	stopsWrites := s.size >= s.quota || (s.alarmed && s.isFull())
	defragmented := quotaSample{size: s.inUse, quota: s.quota}
	return stopsWrites && s.size-s.inUse >= halfReserve && !defragmented.isFull()
}

// quotaPolicy decides what a member does after the quota was reached. It reads no clock and does no I/O.
type quotaPolicy struct {
	dueSince   time.Time
	superseded bool

	disarmedAt time.Time     // when this member last disarmed the alarm
	backoff    time.Duration // from then until it may do so again
	recurred   bool          // the alarm was seen again since then
}

// decide returns whether to defragment now.
//
// Even a nearly full file is defragmented, because the alarm also refuses locks and the draining of queues.
// Defragmenting blocks a member, and lock holders need a working majority. The alarm rules out a cluster lock, so the
// members take turns by time.
func (p *quotaPolicy) decide(s quotaSample) defragAction {
	muchWasDeleted := !s.hasHeadroom() && s.inUse <= QuotaResume(s.quota)
	step := skipDefrag
	if muchWasDeleted || s.isFragmented() {
		if p.dueSince.IsZero() {
			p.dueSince = s.at
		}
		turn := time.Duration(s.inUse/assumedDefragRate) * time.Second
		if s.at.Sub(p.dueSince) < time.Duration(s.rank)*turn {
			return skipDefrag
		}
		if s.leader && turn > 0 && !p.superseded {
			p.superseded = true
			return yieldFirst
		}
		step = defragNow
	}
	p.dueSince = time.Time{}
	p.superseded = false
	return step
}

// shouldDisarm reports whether to disarm the alarm now. A member whose file is still too large raises it again, so the
// leader of a full database backs off.
func (p *quotaPolicy) shouldDisarm(s quotaSample) bool {
	if !s.leader || !s.alarmed {
		return false
	}
	since := s.at.Sub(p.disarmedAt)
	if !p.recurred {
		p.recurred = true
		p.backoff = min(p.backoff+time.Second, maxDisarmBackoff)
		if since > alarmRecurrenceWindow {
			p.backoff = 0
		}
	}
	mayTry := !s.isFull() && since >= p.backoff
	if !s.hasHeadroom() && !mayTry {
		return false
	}
	p.disarmedAt = s.at
	p.recurred = false
	return true
}
