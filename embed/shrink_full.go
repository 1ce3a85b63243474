package embed

import "time"

const (
	rewritePerSecond = 32 << 20 // bytes; how fast a rewrite is assumed to be, so that members can take turns

	relapseWithin = 3 * time.Second // an alarm that is back so soon was lifted too early
	liftPauseMost = time.Minute
)

// A quotaLook is one sample of a member whose database is at its quota. Sizes are in bytes.
type quotaLook struct {
	at                 time.Time
	size, inUse, quota int64
	leader             bool
	alarmed            bool // etcd's NOSPACE alarm stands
	rank               int  // how many members have a lower ID
}

func (l quotaLook) roomy() bool    { return l.size <= l.quota/8*7 }
func (l quotaLook) fileFull() bool { return l.size >= l.quota-l.quota/64 }

// swollen reports whether only free pages have pushed the file to the quota. A compaction does that to a full database,
// since it copies each page that it changes. A rewritten file has no free pages, so it is not swollen.
func (l quotaLook) swollen() bool {
	halfReserve := l.quota / 32
	stopsWrites := l.size >= l.quota || (l.alarmed && l.fileFull())
	return stopsWrites && l.size-l.inUse >= halfReserve && l.inUse <= l.quota-halfReserve
}

// relief decides what a member does after the quota was reached. It reads no clock and has no side effects.
type relief struct {
	swollenSince time.Time
	yielded      bool

	lifted time.Time     // when this member last lifted the alarm
	pause  time.Duration // from then until it may do so again
	back   bool          // the alarm was seen again since then
}

// step says whether to rewrite the file now.
//
// A swollen file is rewritten because the alarm also refuses locks and the draining of queues. A rewrite blocks its
// member, and holders need a working majority. The alarm allows no lock, so the members take turns by time.
func (r *relief) step(l quotaLook) shrinkStep {
	muchWasDeleted := !l.roomy() && l.inUse <= QuotaResume(l.quota)
	step := keepFile
	if muchWasDeleted || l.swollen() {
		if r.swollenSince.IsZero() {
			r.swollenSince = l.at
		}
		turn := time.Duration(l.inUse/rewritePerSecond) * time.Second
		if l.at.Sub(r.swollenSince) < time.Duration(l.rank)*turn {
			return keepFile
		}
		if l.leader && turn > 0 && !r.yielded {
			r.yielded = true
			return handOnFirst
		}
		step = rewriteNow
	}
	r.swollenSince = time.Time{}
	r.yielded = false
	return step
}

// lifts says whether to lift the alarm now. A member whose file is still too large raises it again, so the leader of a
// full database waits longer each time.
func (r *relief) lifts(l quotaLook) bool {
	if !l.leader || !l.alarmed {
		return false
	}
	since := l.at.Sub(r.lifted)
	if !r.back {
		r.back = true
		r.pause = min(r.pause+time.Second, liftPauseMost)
		if since > relapseWithin {
			r.pause = 0
		}
	}
	mayTry := !l.fileFull() && since >= r.pause
	if !l.roomy() && !mayTry {
		return false
	}
	r.lifted = l.at
	r.back = false
	return true
}
