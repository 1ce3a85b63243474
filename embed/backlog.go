package embed

import (
	"go.etcd.io/raft/v3"
	"google.golang.org/protobuf/proto"
)

// A member stores each entry that the leader sends, however far it is behind with applying them, and
// keeps the entries in memory until then. The door of another member does not notice that. So a
// member that has too much to apply stops listening for a while. It later gets the entries that it
// has missed, or a copy of the data.

// backlogMost is how many bytes of entries may wait to be applied.
const backlogMost = 64 << 20

// stopsListening decides whether a member takes no messages. It resumes at half of the limit. spare
// says that the other voters are a majority without it, as far as it knows.
func stopsListening(stopped bool, backlog, most int, spare bool) bool {
	if stopped {
		return backlog >= most/2
	}
	return spare && backlog >= most
}

// boundBacklog looks at the backlog once, and returns whether the member has stopped listening.
func (m *Member) boundBacklog(stopped bool, most int) bool {
	backlog := committedBytes(m.private.log, m.srv.AppliedIndex(), m.srv.CommittedIndex(), most)
	leads, at := m.srv.Leader() == m.srv.MemberID(), m.samples.last.Load()
	if leads && backlog >= most {
		m.Yield("it applies the log more slowly than the others")
	}
	stop := stopsListening(stopped, backlog, most, backlog >= most && !leads && (at.learner || at.voters() >= 3 && m.reachesVoters()))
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
		if last = min(last, committed); from > last {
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
