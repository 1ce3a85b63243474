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
// second. A voter that must go on listening is spared in another way: see judgeVoters.

// backlogMost is how many bytes of entries may wait to be applied.
const backlogMost = 64 << 20

// spare reports whether the voters that listen are a majority without that member. If so, the member counts as deaf
// from now on, so no other one gets the same permission.
func (m *Member) spare(id uint64) bool {
	m.notices.judging.Lock()
	defer m.notices.judging.Unlock()
	m.notices.set(id, deaf, true)
	spared := m.majorityLacks(deaf) == nil
	m.notices.set(id, deaf, spared)
	return spared
}

// mayStop reads the answers to the notice of a voter that is behind. A leader of an older version gives no permission,
// so the voter then judges by what the others have told it.
func (m *Member) mayStop(answers []*http.Response) bool {
	if i := slices.IndexFunc(answers, func(r *http.Response) bool { return r.Header.Get(stopHeader) != "" }); i >= 0 {
		return answers[i].Header.Get(stopHeader) == "true"
	}
	older := slices.ContainsFunc(answers, func(r *http.Response) bool { return r.StatusCode == http.StatusNotFound })
	return older && m.spare(uint64(m.srv.MemberID()))
}

// boundBacklog looks at the backlog once, and returns whether the member has stopped listening. It
// listens again at half of the limit.
func (m *Member) boundBacklog(stopped bool, most int) bool {
	backlog := committedBytes(m.private.Log, m.srv.AppliedIndex(), m.srv.CommittedIndex(), most)
	lags, leads := backlog >= most || (stopped && backlog >= most/2), m.srv.Leader() == m.srv.MemberID()
	if leads && lags {
		m.Yield("it applies the log more slowly than the others")
	}
	answers := m.tell(map[lack]bool{behind: lags, deaf: lags && stopped})
	stop := lags && !leads && (m.samples.last.Load().learner || m.mayStop(answers))
	switch {
	case stop && !stopped:
		m.log.Warn("this member applies the log too slowly, and takes no more of it until it has caught up", "member", m.cfg.Name)
		m.srv.PauseSending()
	case stopped && !stop:
		m.srv.ResumeSending()
		if m.life.Err() != nil { // a dead member stays silent; see die
			m.srv.PauseSending()
		}
	}
	return stop
}

// committedBytes returns the size of the entries after applied up to committed. It stops counting at
// most. Only committed entries count, since a member that hears nothing never applies the others.
func committedBytes(log *raft.MemoryStorage, applied, committed uint64, most int) (size int) {
	first, _ := log.FirstIndex() // later than applied while the member installs a copy of the database
	for from := max(applied+1, first); size < most; {
		last, _ := log.LastIndex()
		last = min(last, committed)
		if from > last {
			break
		}
		entries, err := log.Entries(from, last+1, uint64(most))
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
