package embed

import (
	"net/http"
	"slices"

	"go.etcd.io/raft/v3"
	"google.golang.org/protobuf/proto"
)

// A member stores each entry that the leader sends, however far it is behind with applying them, and keeps the entries
// in memory until then. The admission control of another member does not notice that. So a member that has too much to
// apply stops listening for a while. It later gets the entries that it has missed, or a copy of the data.
//
// A voter that stops listening is lost to the majority. So it needs the leader's permission, and asks for it again each
// second. A voter that must go on listening is spared in another way: see applyNotices.

// maxBacklogBytes is how many bytes of entries may wait to be applied.
const maxBacklogBytes = 64 << 20

// grantPause reports whether the voters that listen are a majority without that member. If so, the member counts as deaf
// from now on, so no other one gets the same permission.
func (m *Member) grantPause(id uint64) bool {
	m.notices.evalMu.Lock()
	defer m.notices.evalMu.Unlock()
	m.notices.set(id, condPaused, true)
	granted := m.votersBlockingQuorum(condPaused) == nil
	m.notices.set(id, condPaused, granted)
	return granted
}

// mayPause reads the answers to the notice of a voter that is behind. A leader of an older version gives no permission,
// so the voter then judges by what the others have told it.
func (m *Member) mayPause(responses []*http.Response) bool {
	if i := slices.IndexFunc(responses, func(r *http.Response) bool { return r.Header.Get(mayPauseHeader) != "" }); i >= 0 {
		return responses[i].Header.Get(mayPauseHeader) == "true"
	}
	older := slices.ContainsFunc(responses, func(r *http.Response) bool { return r.StatusCode == http.StatusNotFound })
	return older && m.grantPause(uint64(m.srv.MemberID()))
}

// limitBacklog looks at the backlog once, and returns whether the member has stopped listening. It
// listens again at half of the limit.
func (m *Member) limitBacklog(paused bool, maxBytes int) bool {
	backlog := committedBytes(m.private.Log, m.srv.AppliedIndex(), m.srv.CommittedIndex(), maxBytes)
	lags, leads := backlog >= maxBytes || (paused && backlog >= maxBytes/2), m.srv.Leader() == m.srv.MemberID()
	if leads && lags {
		m.Yield("it applies the log more slowly than the others")
	}
	responses := m.broadcastNotice(map[condition]bool{condBacklog: lags, condPaused: lags && paused})
	pause := lags && !leads && (m.samples.last.Load().learner || m.mayPause(responses))
	switch {
	case pause && !paused:
		m.log.Warn("this member applies the log too slowly, and takes no more of it until it has caught up", "member", m.cfg.Name)
		m.srv.PauseSending()
	case paused && !pause:
		m.srv.ResumeSending()
		if m.ctx.Err() != nil { // a dead member stays silent; see die
			m.srv.PauseSending()
		}
	}
	return pause
}

// committedBytes returns the size of the entries after applied up to committed. It stops counting at
// most. Only committed entries count, since a member that hears nothing never applies the others.
func committedBytes(log *raft.MemoryStorage, applied, committed uint64, maxBytes int) (size int) {
	first, _ := log.FirstIndex() // later than applied while the member installs a copy of the database
	for from := max(applied+1, first); size < maxBytes; {
		last, _ := log.LastIndex()
		last = min(last, committed)
		if from > last {
			break
		}
		entries, err := log.Entries(from, last+1, uint64(maxBytes))
		if err != nil { // a copy of the database has replaced them
			break
		}
		for _, e := range entries {
			size += proto.Size(e)
		}
		from += uint64(len(entries))
	}
	return size
}
