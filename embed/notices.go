package embed

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/quorate/quorate/internal/space"
)

// raft sends each write to every voter, whether or not it has room on its disk and in its memory. So a member
// that lacks room tells all others, once a second. Each member then refuses its own writes unless the voters
// with room are a majority. A healthy cluster sends no notice.

// A lack is what a member may tell the others. The values are on the wire.
type lack string

const (
	lowDisk lack = "disk"    // its disk is nearly full
	behind  lack = "backlog" // it has too much of the log to apply
	deaf    lack = "deaf"    // it has stopped listening, or the leader has allowed that

	present lack = "" // no lack, and never sent: it has answered, although etcd calls it unreachable
)

// noticeLasts is how long a notice counts unless it is repeated. It outlasts a few lost ones.
const noticeLasts = 5 * sampleEvery

// notices is what the members lack, this one included. The zero value is ready to use.
type notices struct {
	mu      sync.Mutex
	until   map[notice]time.Time
	judging sync.Mutex // held from a look at all voters until the result is in force
}

type notice struct {
	member uint64
	of     lack
}

func (n *notices) set(member uint64, of lack, lacks bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !lacks {
		delete(n.until, notice{member, of})
		return
	}
	if n.until == nil {
		n.until = map[notice]time.Time{}
	}
	n.until[notice{member, of}] = time.Now().Add(noticeLasts)
}

func (n *notices) has(member uint64, of lack) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Now().Before(n.until[notice{member, of}])
}

// anyHas reports whether any member has that lack.
func (n *notices) anyHas(of lack) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for x, until := range n.until {
		if x.of == of && time.Now().Before(until) {
			return true
		}
	}
	return false
}

// majorityLacks returns the voters that lack something, if the other connected voters are no majority.
func (m *Member) majorityLacks(of lack) (short []uint64) {
	var voters []space.Voter
	for _, id := range m.voterIDs() {
		switch {
		case m.notices.has(uint64(id), of):
			voters, short = append(voters, space.Short), append(short, uint64(id))
		case id != m.srv.MemberID() && !m.reaches(id) && !m.notices.has(uint64(id), present):
			voters = append(voters, space.Absent)
		default:
			voters = append(voters, space.Roomy)
		}
	}
	if !space.MajorityShort(voters) {
		return nil
	}
	return short
}

// voterIDs asks etcd, since a notice may come before the first sample is taken.
func (m *Member) voterIDs() (ids []types.ID) {
	for _, x := range m.srv.Cluster().Members() {
		if !x.IsLearner {
			ids = append(ids, x.ID)
		}
	}
	return ids
}

// reaches reports whether this member is connected to another one.
func (m *Member) reaches(id types.ID) bool {
	return m.private.Transport != nil && !m.private.Transport.ActiveSince(id).IsZero()
}

// callAbsent asks the voters that etcd calls unreachable, while any voter lacks something. After one failed
// request etcd may call a member so for good, although all its streams work.
func (m *Member) callAbsent() {
	voters := m.voterIDs()
	if !slices.ContainsFunc(voters, func(id types.ID) bool { return m.notices.has(uint64(id), lowDisk) || m.notices.has(uint64(id), behind) }) {
		return
	}
	ctx, cancel := context.WithTimeout(m.life, sampleEvery)
	defer cancel()
	var asking sync.WaitGroup
	for _, id := range voters {
		if id != m.srv.MemberID() && !m.reaches(id) {
			asking.Go(func() { m.notices.set(uint64(id), present, m.askMember(ctx, uint64(id), appliedPath) != nil) })
		}
	}
	asking.Wait()
}

// judgeVoters makes this member's writes follow the notices.
func (m *Member) judgeVoters() {
	m.notices.judging.Lock()
	defer m.notices.judging.Unlock()
	var low *lowVoters
	if ids := m.majorityLacks(lowDisk); ids != nil {
		low = &lowVoters{ids, len(m.voterIDs()) == 1}
	}
	m.guard.voters.Store(low)
	m.gates.Quota.Admission.Shut(m.majorityLacks(behind) != nil)
}

// noticePath takes a notice on the raft port. Its parameters are the sender's ID, and true or false for some
// lacks. The leader's answer to a member that is behind has stopHeader, with true or false.
const (
	noticePath = "/quorate/notice"
	stopHeader = "Quorate-May-Stop"
)

// tell sends a notice to all other members, and returns the answers that came. It sends nothing if this member
// has none of these lacks, and had none at its last notice.
func (m *Member) tell(lacks map[lack]bool) (said []*http.Response) {
	self := uint64(m.srv.MemberID())
	path, news := fmt.Sprint(noticePath, "?member=", self), false
	for of, is := range lacks {
		news = news || is || m.notices.has(self, of)
		m.notices.set(self, of, is)
		path += fmt.Sprintf("&%s=%t", of, is)
	}
	if !news {
		return nil
	}
	ctx, cancel := context.WithTimeout(m.life, sampleEvery)
	defer cancel()
	var asking sync.WaitGroup
	var mu sync.Mutex
	for _, x := range m.Members() {
		if x.ID == self {
			continue
		}
		asking.Go(func() {
			if resp := m.askMember(ctx, x.ID, path); resp != nil {
				mu.Lock()
				defer mu.Unlock()
				said = append(said, resp)
			}
		})
	}
	asking.Wait()
	return said
}

// answerNotice serves noticePath, and passes other requests to next.
func (m *Member) answerNotice(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != noticePath {
			next.ServeHTTP(w, r)
			return
		}
		said := r.URL.Query()
		from, err := strconv.ParseUint(said.Get("member"), 10, 64)
		if err != nil {
			http.Error(w, "the notice names no member", http.StatusBadRequest)
			return
		}
		for _, of := range []lack{lowDisk, behind, deaf} {
			if is, err := strconv.ParseBool(said.Get(string(of))); err == nil {
				m.notices.set(from, of, is)
			}
		}
		if said.Get(string(behind)) == "true" && m.srv.Leader() == m.srv.MemberID() {
			w.Header().Set(stopHeader, strconv.FormatBool(m.spare(from)))
		}
		m.judgeVoters()
		w.WriteHeader(http.StatusNoContent)
	})
}
