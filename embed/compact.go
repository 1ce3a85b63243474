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
	longRevisions = 200_000
	longEvery     = time.Hour // so deleted data goes, and the members' hashes are compared
)

// A compaction costs each member a write and several commits, however little it frees. So while space is ample and no
// application has keys, a little history stays for longer.
const (
	littleRevisions = 2000
	littleBytes     = 1 << 20
	littleEvery     = 9 * time.Minute // with keepHistory, a deleted value stays for less than ten minutes
)

const (
	lookEvery      = time.Second
	compactEvery   = 10 * time.Second
	keepHistory    = 30 * time.Second
	pressedEvery   = time.Second
	pressedHistory = 5 * time.Second
	readPerSecond  = 4 << 20 // limit on the average read rate of compactions, in bytes
)

// compactor decides what to compact. It reads no clock and has no side effects.
// Every member passes samples to its compactor, so that a new leader already knows
// when each revision was reached.
type compactor struct {
	seen  []revisionAt // oldest first; only the first may be older than keepHistory
	last  time.Time    // the time of the last decision to compact
	asked int64        // the revision of that compaction
	live  int64        // the live data: the fewest bytes in use since the last compaction of any member

	first     int64     // look.first of the previous look
	firstAt   time.Time // since when it has been that
	witnessed bool      // this member saw that compaction happen, so it knows the age of the history
}

type revisionAt struct {
	at  time.Time
	rev int64
}

// look is one sample of the member, for the compactor.
type look struct {
	at           time.Time
	rev          int64 // the store's current revision
	inUse, quota int64 // bytes; quota is negative if there is none
	leader       bool  // this member leads
	first        int64 // the revision of the last compaction, whichever member began it
	apps         bool  // an application has keys
	removed      int64 // the revision at which an application was last removed
	roomyDisks   bool  // the member has a real disk, and no member's disk is nearly full
}

// decide returns the revision to compact at, or 0.
//
// Some seconds of history before l.at are promised to watches. decide never
// compacts that history: it returns a revision that the store had already
// reached when those seconds began.
func (c *compactor) decide(l look) int64 {
	c.note(l)
	if l.first != c.first { // else a new leader would take all data for history
		c.witnessed = !c.firstAt.IsZero()
		c.first, c.firstAt, c.live = l.first, l.at, l.inUse
	} else if c.firstAt.IsZero() {
		c.firstAt = l.at
	}
	c.live = min(c.live, l.inUse)
	every, keep := compactEach(l.inUse), keepHistory
	switch {
	case l.quota <= 0:
	case l.inUse-c.live > (l.quota-c.live)/8:
		every, keep = pressedEvery, pressedHistory
	case l.inUse > QuotaResume(l.quota):
		every, keep = pressedHistory, pressedHistory
	}
	if !l.leader || l.at.Sub(c.last) < every {
		return 0
	}
	if keep == keepHistory && c.mayWait(l) {
		return 0
	}
	target := c.before(l.at.Add(-keep))
	if l.apps && (l.quota <= 0 || l.inUse <= l.quota/2) {
		target = min(c.before(l.at.Add(-keepHistory)), c.long(l, keep != keepHistory))
	}
	if target <= c.asked { // no new revision since the last compaction
		return 0
	}
	c.last = l.at
	c.asked = target
	c.live = l.inUse
	return target
}

// mayWait reports whether a compaction would free too little to be worth its writes.
func (c *compactor) mayWait(l look) bool {
	if l.apps || l.removed > l.first { // applications have their own rule
		return false
	}
	ample := l.roomyDisks && (l.quota <= 0 || l.inUse <= l.quota/2)
	little := l.rev-l.first < littleRevisions && l.inUse-c.live < littleBytes
	young := c.witnessed && l.at.Sub(c.firstAt) < littleEvery
	return ample && little && young
}

// long returns the newest revision to compact at while history is kept long, or 0.
func (c *compactor) long(l look, pressed bool) (target int64) {
	if pressed || l.rev-l.first >= longRevisions || l.at.Sub(c.firstAt) >= longEvery {
		target = (l.first + l.rev + 1) / 2
	}
	target = max(target, l.removed)
	if target <= l.first {
		return 0
	}
	return target
}

// compactEach is the usual time between two compactions of a database with inUse bytes
// in use.
func compactEach(inUse int64) time.Duration {
	return max(compactEvery, time.Duration(inUse/readPerSecond)*time.Second)
}

// failed undoes the latest decision, so that the compaction is retried even without a
// new revision. That matters because a full database accepts no writes until its
// history is compacted.
func (c *compactor) failed() { c.asked, c.live = 0, 0 }

// note records when a revision was first seen.
func (c *compactor) note(l look) {
	if n := len(c.seen); n == 0 || c.seen[n-1].rev != l.rev {
		c.seen = append(c.seen, revisionAt{l.at, l.rev})
	}
	old := 0
	for old+1 < len(c.seen) && !c.seen[old+1].at.After(l.at.Add(-keepHistory)) {
		old++
	}
	c.seen = append(c.seen[:0], c.seen[old:]...)
}

// before is the newest revision seen at t or earlier, or 0.
func (c *compactor) before(t time.Time) int64 {
	for i := len(c.seen) - 1; i >= 0; i-- {
		if !c.seen[i].at.After(t) {
			return c.seen[i].rev
		}
	}
	return 0
}

// applications reports whether an application has keys, and when one was last removed. Package appwall
// writes these keys.
func (m *Member) applications() (exist bool, removed int64) {
	one := mvcc.RangeOptions{Limit: 1, FastKeysOnly: true}
	if r, err := m.srv.KV().Range(m.life, []byte("/quorate/v1/app/removed"), nil, one); err == nil && len(r.KVs) > 0 {
		removed = r.KVs[0].ModRevision
	}
	r, err := m.srv.KV().Range(m.life, []byte("/quorate/app/"), []byte("/quorate/app0"), one)
	return err == nil && len(r.KVs) > 0, removed
}

// compact runs the compactions that the compactor decides on, until the member ends.
func (m *Member) compact() {
	t := time.NewTicker(lookEvery)
	defer t.Stop()
	var c compactor
	var read revisionAt // when the database was last read ahead
	for {
		select {
		case <-m.life.Done():
			return
		case <-t.C:
		}
		if m.gates.Quota.Corrupt() { // etcd would refuse the compaction, but only after it is in the log
			continue
		}
		l := look{
			at: time.Now(), rev: m.srv.KV().Rev(),
			inUse: m.srv.Backend().SizeInUse(), quota: m.quota(),
			leader: m.srv.Leader() == m.srv.MemberID(), first: m.srv.KV().FirstRev(),
		}
		if l.leader {
			l.apps, l.removed = m.applications()
		}
		if m.port != nil { // a virtual member wears no disk
			l.roomyDisks = !m.notices.anyHas(lowDisk)
			m.LastChange() // it must see each revision before a compaction does
		}
		at := c.decide(l)
		// Followers compact when the leader does, without warning, so they load the database
		// into the page cache regularly.
		soon := !l.leader && l.rev != read.rev && l.at.Sub(read.at) >= compactEach(l.inUse)
		if soon || (at != 0 && l.at.Sub(read.at) >= pressedHistory) {
			m.cfg.dir().ReadAhead(m.life, nil)
			read = revisionAt{time.Now(), l.rev}
		}
		if at == 0 {
			continue
		}
		ctx, cancel := context.WithTimeout(m.life, compactEvery)
		_, err := m.srv.Compact(ctx, &pb.CompactionRequest{Revision: at})
		cancel()
		if err != nil && !errors.Is(err, mvcc.ErrCompacted) && m.life.Err() == nil {
			c.failed()
			m.log.Warn("compact history", "member", m.cfg.Name, "revision", at, "error", err)
		}
	}
}
