package embed

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// etcd keeps every revision until it is compacted. etcd's own compactor runs at most
// once every five minutes, and a busy queue fills the default quota in two minutes.
// This compactor runs every ten seconds and keeps at least thirty seconds of history,
// for watches that resume. Subtract the live data from the quota: while history takes
// more than an eighth of the rest, the compactor runs every second and keeps at least
// five seconds of history. If the live data alone take most of the quota, the
// compactor runs every five seconds and keeps five seconds of history.
//
// Each compaction reads the whole database, one batch at a time, and blocks all
// writes meanwhile. That takes seconds if values are large and must be read from disk.
// So large databases are compacted less often, and size alone never makes compaction
// more frequent.
//
// Software for etcd expects long history: it resumes a watch that was quiet for minutes. So while an
// application has keys and at most half of the quota is in use, the compactor waits for many revisions,
// for an hour, or for that eighth. Then it drops only the older half, and never the last thirty seconds.
const (
	longHistoryRevisions = 200_000
	longHistoryInterval  = time.Hour // so deleted data goes, and the members' hashes are compared
)

// A compaction costs each member a write and several commits, however little it frees. So while space is ample and no
// application has keys, a little history stays for longer.
const (
	smallHistoryRevisions = 2000
	smallHistoryBytes     = 1 << 20
	smallHistoryInterval  = 9 * time.Minute // with historyRetention, a deleted value stays for less than ten minutes
)

const (
	pollInterval       = time.Second
	minCompactInterval = 10 * time.Second
	historyRetention   = 30 * time.Second
	pressureInterval   = time.Second
	pressureRetention  = 5 * time.Second
	maxCompactReadRate = 4 << 20 // limit on the average read rate of compactions, in bytes
)

// compactPolicy decides what to compact. It reads no clock and has no side effects.
// Every member passes samples to its compactor, so that a new leader already knows
// when each revision was reached.
type compactPolicy struct {
	seen         []revisionAt // oldest first; only the first may be older than historyRetention
	lastRequest  time.Time    // the time of the last decision to compact
	requestedRev int64        // the revision of that compaction
	liveBytes    int64        // the live data: the fewest bytes in use since the last compaction of any member

	compactRev    int64     // look.compactRev of the previous look
	compactedAt   time.Time // since when it has been that
	sawCompaction bool      // this member saw that compaction happen, so it knows the age of the history
}

type revisionAt struct {
	at  time.Time
	rev int64
}

// storeSample is one sample of the member, for the compactor.
type storeSample struct {
	at             time.Time
	rev            int64 // the store's current revision
	inUse, quota   int64 // bytes; quota is negative if there is none
	leader         bool  // this member leads
	compactRev     int64 // the revision of the last compaction, whichever member began it
	hasApps        bool  // an application has keys
	appRemovedRev  int64 // the revision at which an application was last removed
	disksHaveSpace bool  // the member has a real disk, and no member's disk is nearly full
}

// decide returns the revision to compact at, or 0.
//
// Some seconds of history before l.at are promised to watches. decide never
// compacts that history: it returns a revision that the store had already
// reached when those seconds began.
func (c *compactPolicy) decide(s storeSample) int64 {
	c.recordRevision(s)
	if s.compactRev != c.compactRev { // else a new leader would take all data for history
		c.sawCompaction = !c.compactedAt.IsZero()
		c.compactRev, c.compactedAt, c.liveBytes = s.compactRev, s.at, s.inUse
	} else if c.compactedAt.IsZero() {
		c.compactedAt = s.at
	}
	c.liveBytes = min(c.liveBytes, s.inUse)
	interval, retention := compactInterval(s.inUse), historyRetention
	switch {
	case s.quota <= 0:
	case s.inUse-c.liveBytes > (s.quota-c.liveBytes)/8:
		interval, retention = pressureInterval, pressureRetention
	case s.inUse > QuotaResume(s.quota):
		interval, retention = pressureRetention, pressureRetention
	}
	if !s.leader || s.at.Sub(c.lastRequest) < interval {
		return 0
	}
	if retention == historyRetention && c.canDefer(s) {
		return 0
	}
	target := c.revisionBefore(s.at.Add(-retention))
	if s.hasApps && (s.quota <= 0 || s.inUse <= s.quota/2) {
		target = min(c.revisionBefore(s.at.Add(-historyRetention)), c.longHistoryTarget(s, retention != historyRetention))
	}
	if target <= c.requestedRev { // no new revision since the last compaction
		return 0
	}
	c.lastRequest = s.at
	c.requestedRev = target
	c.liveBytes = s.inUse
	return target
}

// canDefer reports whether a compaction would free too little to be worth its writes.
func (c *compactPolicy) canDefer(s storeSample) bool {
	if s.hasApps || s.appRemovedRev > s.compactRev { // applications have their own rule
		return false
	}
	ample := s.disksHaveSpace && (s.quota <= 0 || s.inUse <= s.quota/2)
	small := s.rev-s.compactRev < smallHistoryRevisions && s.inUse-c.liveBytes < smallHistoryBytes
	young := c.sawCompaction && s.at.Sub(c.compactedAt) < smallHistoryInterval
	return ample && small && young
}

// longHistoryTarget returns the newest revision to compact at while history is kept long, or 0.
func (c *compactPolicy) longHistoryTarget(s storeSample, underPressure bool) (target int64) {
	if underPressure || s.rev-s.compactRev >= longHistoryRevisions || s.at.Sub(c.compactedAt) >= longHistoryInterval {
		target = (s.compactRev + s.rev + 1) / 2
	}
	target = max(target, s.appRemovedRev)
	if target <= s.compactRev {
		return 0
	}
	return target
}

// compactInterval is the usual time between two compactions of a database with inUse bytes
// in use.
func compactInterval(inUse int64) time.Duration {
	return max(minCompactInterval, time.Duration(inUse/maxCompactReadRate)*time.Second)
}

// recordFailure undoes the latest decision, so that the compaction is retried even without a
// new revision. That matters because a full database accepts no writes until its
// history is compacted.
func (c *compactPolicy) recordFailure() { c.requestedRev, c.liveBytes = 0, 0 }

// recordRevision records when a revision was first seen.
func (c *compactPolicy) recordRevision(s storeSample) {
	if n := len(c.seen); n == 0 || c.seen[n-1].rev != s.rev {
		c.seen = append(c.seen, revisionAt{s.at, s.rev})
	}
	old := 0
	for old+1 < len(c.seen) && !c.seen[old+1].at.After(s.at.Add(-historyRetention)) {
		old++
	}
	c.seen = append(c.seen[:0], c.seen[old:]...)
}

// revisionBefore is the newest revision seen at t or earlier, or 0.
func (c *compactPolicy) revisionBefore(t time.Time) int64 {
	for i := len(c.seen) - 1; i >= 0; i-- {
		if !c.seen[i].at.After(t) {
			return c.seen[i].rev
		}
	}
	return 0
}

// readAppState reports whether an application has keys, and when one was last removed. Package appwall
// writes these keys.
func (m *Member) readAppState() (exist bool, removed int64) {
	one := mvcc.RangeOptions{Limit: 1, FastKeysOnly: true}
	if r, err := m.srv.KV().Range(m.ctx, []byte("/quorate/v1/app/removed"), nil, one); err == nil && len(r.KVs) > 0 {
		removed = r.KVs[0].ModRevision
	}
	r, err := m.srv.KV().Range(m.ctx, []byte("/quorate/app/"), []byte("/quorate/app0"), one)
	return err == nil && len(r.KVs) > 0, removed
}

// runCompactor runs the compactions that the compactor decides on, until the member ends.
func (m *Member) runCompactor() {
	t := time.NewTicker(pollInterval)
	defer t.Stop()
	var c compactPolicy
	var prefetched revisionAt // when the database was last read ahead
	for {
		select {
		case <-m.ctx.Done():
			return
		case <-t.C:
		}
		if m.gates.Quota.Corrupt() { // etcd would refuse the compaction, but only after it is in the log
			continue
		}
		s := storeSample{
			at: time.Now(), rev: m.srv.KV().Rev(),
			inUse: m.srv.Backend().SizeInUse(), quota: m.quota(),
			leader: m.srv.Leader() == m.srv.MemberID(), compactRev: m.srv.KV().FirstRev(),
		}
		if s.leader {
			s.hasApps, s.appRemovedRev = m.readAppState()
		}
		if m.port != nil { // a virtual member wears no disk
			s.disksHaveSpace = !m.notices.anyHas(condLowDisk)
			m.LastChange() // it must see each revision before a compaction does
		}
		target := c.decide(s)
		// Followers compact when the leader does, without warning, so they load the database
		// into the page cache regularly.
		prefetchDue := !s.leader && s.rev != prefetched.rev && s.at.Sub(prefetched.at) >= compactInterval(s.inUse)
		if prefetchDue || (target != 0 && s.at.Sub(prefetched.at) >= pressureRetention) {
			m.cfg.dir().ReadAhead(m.ctx, nil)
			prefetched = revisionAt{time.Now(), s.rev}
		}
		if target == 0 {
			continue
		}
		reqCtx, cancel := context.WithTimeout(m.ctx, minCompactInterval)
		_, err := m.srv.Compact(reqCtx, &pb.CompactionRequest{Revision: target})
		cancel()
		if err != nil && !errors.Is(err, mvcc.ErrCompacted) && m.ctx.Err() == nil {
			c.recordFailure()
			m.log.Warn("compact history", "member", m.cfg.Name, "revision", target, "error", err)
		}
	}
}
