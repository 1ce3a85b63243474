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

// When a process dies and its machine lives on, the kernel ends its connections and
// refuses new ones, at once. A member that sees both of its raft leader does not wait for
// an election timeout: it forgets the leader, and asks for votes when its turn comes
// (failoverRule). It asks whether it would be voted for, which those refuse who still hear
// from the leader: a wrong guess deposes nobody.
type failover struct {
	off  bool
	kept uint64 // so many log entries stay in memory behind those that took effect

	mu      sync.Mutex
	streams map[uint64]int // by member: its requests for messages that are open here; 0: not any more
	ended   chan struct{}  // some member has none any more
	refused chan struct{}  // this member refused a vote before the vote
}

func newFailover() *failover {
	return &failover{streams: map[uint64]int{}, ended: make(chan struct{}, 1), refused: make(chan struct{}, 1)}
}

// follow takes what matters here out of etcd's configuration. Without pre-votes who asks
// would depose a leader that lives.
func (h *failover) follow(c *etcdembed.Config) {
	h.off, h.kept = !c.PreVote, c.SnapshotCatchUpEntries
}

// watch stands before the handler of the raft port and counts each member's streams.
func (h *failover) watch(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if strings.HasPrefix(q.URL.Path, rafthttp.RaftStreamPrefix+"/") {
			if id, err := types.IDFromString(q.Header.Get("X-Server-From")); err == nil {
				h.count(uint64(id), 1)
				context.AfterFunc(q.Context(), func() { h.count(uint64(id), -1) }) // it ends with the connection
			}
		}
		next.ServeHTTP(w, q)
	})
}

func (h *failover) count(id uint64, n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.streams[id] += n; h.streams[id] == 0 {
		signal(h.ended)
	}
}

// sent is told of each message that leaves this member.
func (h *failover) sent(message []byte) {
	if kind, ok := raftport.MessageType(message); !ok || kind != raftpb.MsgPreVoteResp {
		return
	}
	var m raftpb.Message
	if proto.Unmarshal(message, &m) == nil && m.GetReject() {
		signal(h.refused)
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// lost says whether a member had streams and has none any more.
func (h *failover) lost(id uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	n, ok := h.streams[id]
	return ok && n == 0
}

// succeed looks after the leader's process for as long as the member lives.
func (m *Member) succeed() {
	for {
		select {
		case <-m.failover.ended:
		case <-m.life.Done():
			return
		}
		leader := uint64(m.srv.Leader())
		if leader != uint64(m.srv.MemberID()) && m.failover.lost(leader) && m.isGone(leader) {
			m.log.Info("the raft leader's process has ended: looking for the next leader", "leader", types.ID(leader))
			m.inherit(leader)
		}
	}
}

// isGone says whether a member's machine refuses connections to its raft port. Silence
// and every other error say nothing about the process.
func (m *Member) isGone(id uint64) bool {
	members := m.Members()
	i := slices.IndexFunc(members, func(x MemberInfo) bool { return x.ID == id })
	if i < 0 || len(members[i].PeerURLs) == 0 {
		return false
	}
	for try := range 6 { // the kernel may not have closed all its files yet
		var answers []error
		for _, u := range members[i].PeerURLs {
			answers = append(answers, m.knock(u))
		}
		if gone, unsure := proof(answers); !unsure {
			return gone
		}
		if !wait.Sleep(m.life, m.cfg.Election/1000<<try) || !m.failover.lost(id) {
			return false
		}
	}
	return false
}

// proof judges how connections to all addresses of a member went. A process that lives
// and one whose files are being closed may look alike for a moment.
func proof(answers []error) (gone, unsure bool) {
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

var errName = errors.New("a name: who answers for it is not known")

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

// inherit forgets the dead leader, and sees to that there is another one.
func (m *Member) inherit(dead uint64) {
	self := uint64(m.srv.MemberID())
	s := failoverRule{dead: dead, turn: turnOf(self, dead, m.Members()), election: m.cfg.Election}
	var handed, settled uint64 // see ask
	doom := sync.OnceFunc(func() { m.gates.Leaderships.Doom(dead) })
	select {
	case <-m.failover.refused: // of an earlier time
	default:
	}
	for began := time.Now(); ; {
		term, committed := m.srv.Term(), m.srv.CommittedIndex() // before the look at the leader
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
		doom() // before it is forgotten: the next leader may be known at once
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
		if t.Stop(); m.life.Err() != nil {
			return
		}
	}
}

// forget and hup are messages for the dead leader's term alone. raft drops them once
// somebody is voted for in the next one: to ask again then would begin anew.
func forget(self, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgForgetLeader.Enum(), To: &self, From: &self, Term: &term}
}

func hup(self, term uint64) *raftpb.Message {
	local := uint64(raft.LocalAppendThread) // from others raft ignores it
	return &raftpb.Message{Type: raftpb.MsgHup.Enum(), To: &self, From: &local, Term: &term}
}

// ask has raft ask the others whether they would vote for this member.
//
// raft panics if it is to stand while log entries that it does not know to have taken
// effect are gone from memory. What boundLog drops is so far behind that raft knows of it:
// see beyond. etcd drops all that is further behind than kept. So raft must know of enough
// entries, and none may take effect before it has the message:
//   - settled is how far raft knows. etcd had been handed the entries up to there before
//     it was told that there is no leader, and raft tells it nothing before it is through
//     with what came before.
//   - no entry changes the database while this holds its lock. Those of a log that is read
//     again after a start change nothing; a member is ready when they are over.
func (m *Member) ask(term, settled uint64) (asked bool, err error) {
	select {
	case <-m.srv.ReadyNotify():
	default:
		return false, nil
	}
	node := m.private.raft
	if node == nil {
		return false, nil // a later etcd keeps it elsewhere: raft's own clock decides
	}
	return inprocess.Reading(&m.gates.Store, func() (bool, error) {
		tx := m.srv.Backend().BatchTx()
		tx.LockOutsideApply()
		defer tx.Unlock()
		if !mayStand(settled, m.srv.AppliedIndex(), m.failover.kept) {
			return false, nil
		}
		// Not by srv.Process: that takes the lock of the member list first, and etcd takes the
		// database's while it holds that one.
		return true, node.Step(m.life, hup(uint64(m.srv.MemberID()), term))
	})
}
