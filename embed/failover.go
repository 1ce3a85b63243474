package embed

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	etcdembed "go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/embed/internal/raftport"
	"github.com/quorate/quorate/internal/wait"
)

// When a process dies and its machine lives on, the kernel immediately closes the connections of that process and
// refuses new ones. A member that sees both happen to its raft leader does not wait for an election timeout. It forgets
// the leader, and asks for votes in the order of its rank (failoverRule). It asks for pre-votes first. Members that
// still hear from the leader refuse pre-votes, so a member that wrongly suspects the leader cannot depose it.
type failover struct {
	off  bool
	kept uint64 // how many applied log entries stay in memory

	silence silence

	mu      sync.Mutex
	streams map[uint64]int // number of open message streams from each member; 0 if all have ended
	ended   chan struct{}  // signals that all streams of some member have ended
	refused chan struct{}  // signals that this member refused a pre-vote
	tied    chan struct{}  // signals that this member refused its vote to a member with a higher ID
}

func newFailover() *failover {
	return &failover{silence: silence{began: time.Now()}, streams: map[uint64]int{}, ended: make(chan struct{}, 1), refused: make(chan struct{}, 1), tied: make(chan struct{}, 1)}
}

// follow reads the relevant settings from etcd's configuration. The quick failover is
// off if pre-votes are off, because a wrong suspicion would then depose a live leader.
func (h *failover) follow(c *etcdembed.Config) {
	h.off, h.kept = !c.PreVote, c.SnapshotCatchUpEntries
}

// watch wraps the handler of the raft port and counts each member's streams.
func (h *failover) watch(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if strings.HasPrefix(q.URL.Path, rafthttp.RaftStreamPrefix+"/") {
			if id, err := types.IDFromString(q.Header.Get("X-Server-From")); err == nil {
				h.count(uint64(id), 1)
				context.AfterFunc(q.Context(), func() { h.count(uint64(id), -1) }) // the context ends with the connection
			}
		}
		next.ServeHTTP(w, q)
	})
}

func (h *failover) count(id uint64, n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.streams[id] += n
	if h.streams[id] == 0 {
		wait.Signal(h.ended)
	}
}

// sent is called with each raft message that this member sends on a stream. It notes answers
// to a leader, and signals when the message refuses a pre-vote or a vote.
func (h *failover) sent(message []byte) {
	kind, ok := raftport.MessageType(message)
	if ok && (kind == raftpb.MsgHeartbeatResp || kind == raftpb.MsgAppResp) {
		h.silence.noteAnswer()
	}
	if !ok || (kind != raftpb.MsgPreVoteResp && kind != raftpb.MsgVoteResp) {
		return
	}
	var m raftpb.Message
	switch {
	case proto.Unmarshal(message, &m) != nil || !m.GetReject():
	case m.GetType() == raftpb.MsgPreVoteResp:
		wait.Signal(h.refused)
	case m.GetFrom() < m.GetTo():
		wait.Signal(h.tied)
	}
}

// lost reports whether a member had open streams and all of them have ended.
func (h *failover) lost(id uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	n, ok := h.streams[id]
	return ok && n == 0
}

// succeed watches for the end of the leader's process, for as long as the member lives.
func (m *Member) succeed() {
	for {
		select {
		case <-m.failover.ended:
		case <-m.life.Done():
			return
		}
		leader := uint64(m.srv.Leader())
		if leader != uint64(m.srv.MemberID()) && m.failover.lost(leader) && m.isGone(leader) {
			m.log.Info("the raft leader's process exited: electing a new leader", "leader", types.ID(leader))
			m.inherit(leader)
		}
	}
}

// breakTies ends split votes, for as long as the member lives. Two candidates of one term refuse each other's vote, and
// raft then waits another election timeout, which no short lease outlasts. The candidate with the lower ID asks again
// sooner. It asks for pre-votes, so it deposes no leader that a majority hears. It does so once, because members that
// are far apart could otherwise collide again and again.
func (m *Member) breakTies() {
	for {
		select {
		case <-m.failover.tied:
		case <-m.life.Done():
			return
		}
		if !wait.Sleep(m.life, m.cfg.Election/10) { // a third member's vote may still decide
			return
		}
		if s := m.private.Raft.Status(); s.Lead == raft.None && s.GetVote() == s.ID {
			_, _ = m.ask(s.GetTerm(), s.Applied) // if it cannot ask, raft's own timer decides
			wait.Sleep(m.life, m.cfg.Election)
		}
		select {
		case <-m.failover.tied: // drop an old signal
		default:
		}
	}
}

// isGone reports whether a member's machine refuses connections to its raft port.
// Silence and every other error say nothing about the process.
func (m *Member) isGone(id uint64) bool {
	members := m.Members()
	i := slices.IndexFunc(members, func(x MemberInfo) bool { return x.ID == id })
	if i < 0 || len(members[i].PeerURLs) == 0 {
		return false
	}
	for try := range 6 { // the kernel may not have closed all files of the dead process yet
		var answers []error
		for _, u := range members[i].PeerURLs {
			answers = append(answers, m.knock(u))
		}
		if gone, unsure := judgeDials(answers); !unsure {
			return gone
		}
		if !wait.Sleep(m.life, m.cfg.Election/1000<<try) || !m.failover.lost(id) {
			return false
		}
	}
	return false
}

// judgeDials judges the results of connecting to all addresses of a member. For a moment, a live process and a process
// that is closing its files may look alike.
func judgeDials(answers []error) (gone, unsure bool) {
	gone = true
	for _, err := range answers {
		switch {
		case errors.Is(err, syscall.ECONNREFUSED):
		case err == nil, errors.Is(err, syscall.ECONNRESET): // the port was closed meanwhile
			gone, unsure = false, true
		default:
			return false, false
		}
	}
	return gone, unsure
}

var errName = errors.New("the address is a host name, so it is unknown which machine answers")

func (m *Member) knock(peerURL string) error {
	u, err := url.Parse(peerURL)
	if err != nil {
		return err
	}
	if _, err := netip.ParseAddrPort(u.Host); err != nil {
		return errName
	}
	d := net.Dialer{Timeout: m.cfg.Election / 2}
	c, err := d.DialContext(m.life, "tcp", u.Host)
	if err == nil {
		c.Close()
	}
	return err
}

// inherit forgets the dead leader and starts an election.
func (m *Member) inherit(dead uint64) {
	self := uint64(m.srv.MemberID())
	s := failoverRule{dead: dead, rank: rankOf(self, dead, m.Members()), election: m.cfg.Election}
	var handed, settled uint64 // see ask
	doom := sync.OnceFunc(func() { m.gates.Leaderships.Doom(dead) })
	select {
	case <-m.failover.refused: // drop an old signal
	default:
	}
	for began := time.Now(); ; {
		term, committed := m.srv.Term(), m.srv.CommittedIndex() // read these before reading the leader's ID
		leader := uint64(m.srv.Leader())
		if leader == 0 {
			settled = handed
		} else {
			handed = committed
		}
		do := s.next(time.Since(began), leader, rand.Float64())
		if do.over {
			return
		}
		doom() // before raft forgets the leader: the next leader may be known at once
		err := m.srv.Process(m.life, forget(self, term))
		if err == nil {
			m.gates.Leaderships.Orphan(m.life)
		}
		if err == nil && do.ask {
			var asked bool
			if asked, err = m.ask(term, settled); !asked {
				do.wait = s.unable()
			}
		}
		if err != nil {
			return
		}
		t := time.NewTimer(do.wait)
		select {
		case <-t.C:
		case <-m.failover.refused:
			s.prefer()
		case <-m.life.Done():
		}
		t.Stop()
		if m.life.Err() != nil {
			return
		}
	}
}

// forget and hup build raft messages that are valid only in the dead leader's term.
// raft drops them once the election of the next term has begun. Otherwise a late
// request for votes would restart that election.
func forget(self, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgForgetLeader.Enum(), To: &self, From: &self, Term: &term}
}

func hup(self, term uint64) *raftpb.Message {
	local := uint64(raft.LocalAppendThread) // raft ignores it from other senders
	return &raftpb.Message{Type: raftpb.MsgHup.Enum(), To: &self, From: &local, Term: &term}
}

// ask makes raft ask the other members for pre-votes.
//
// raft panics at an election if a log entry was dropped from memory before raft learned
// that it is applied. boundLog never drops such an entry: see beyond. etcd drops all
// applied entries but the last failover.kept. So raft must know of nearly all applied
// entries, and no further entry may be applied before raft has the message. Two facts
// ensure that:
//   - raft knows that the entries up to settled are applied. Either raft has said so, or
//     etcd received those entries before it learned that there is no leader, and raft
//     sends a batch only when the previous one is done.
//   - No entry can change the database while ask holds the database's write lock. That
//     lock does not stop entries that are replayed after a start, since they change
//     nothing. So ask does nothing until the member is ready.
func (m *Member) ask(term, settled uint64) (asked bool, err error) {
	select {
	case <-m.srv.ReadyNotify():
	default:
		return false, nil
	}
	node := m.private.Raft
	if node == nil {
		return false, nil // this etcd lacks the private field: raft's election timeout applies
	}
	return inprocess.Reading(&m.gates.Store, func() (bool, error) {
		tx := m.srv.Backend().BatchTx()
		tx.LockOutsideApply()
		defer tx.Unlock()
		if !mayStand(settled, m.srv.AppliedIndex(), m.failover.kept) {
			return false, nil
		}
		// srv.Process could deadlock here, because it takes the lock of the member list. etcd
		// takes the two locks in the opposite order: first the member list's, then the
		// database's.
		return true, node.Step(m.life, hup(uint64(m.srv.MemberID()), term))
	})
}
