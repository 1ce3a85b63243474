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

// When a process dies and its machine lives on, the kernel at once closes its connections
// and refuses new ones. A member that sees both signs from its raft leader does not wait
// for an election timeout. It forgets the leader, and asks for votes when its turn comes
// (failoverRule). It asks for pre-votes first. Members that still hear from the leader
// refuse them, so a wrong guess deposes no leader.
type failover struct {
	off  bool
	kept uint64 // how many applied log entries stay in memory

	mu      sync.Mutex
	streams map[uint64]int // by member: its open message streams to this member; 0: all have ended
	ended   chan struct{}  // the last stream of some member has ended
	refused chan struct{}  // this member refused a pre-vote
}

func newFailover() *failover {
	return &failover{streams: map[uint64]int{}, ended: make(chan struct{}, 1), refused: make(chan struct{}, 1)}
}

// follow reads the relevant settings from etcd's configuration. Without pre-votes, a
// wrong guess would depose a live leader.
func (h *failover) follow(c *etcdembed.Config) {
	h.off, h.kept = !c.PreVote, c.SnapshotCatchUpEntries
}

// watch wraps the handler of the raft port and counts each member's streams.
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

// proof judges the results of connecting to all addresses of a member. For a moment, a
// live process and a process that is closing its files may look alike.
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

// inherit forgets the dead leader and starts an election.
func (m *Member) inherit(dead uint64) {
	self := uint64(m.srv.MemberID())
	s := failoverRule{dead: dead, turn: turnOf(self, dead, m.Members()), election: m.cfg.Election}
	var handed, settled uint64 // see ask
	doom := sync.OnceFunc(func() { m.gates.Leaderships.Doom(dead) })
	select {
	case <-m.failover.refused: // drop an old signal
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
// a vote of the next term has begun. Asking again then would restart that vote.
func forget(self, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgForgetLeader.Enum(), To: &self, From: &self, Term: &term}
}

func hup(self, term uint64) *raftpb.Message {
	local := uint64(raft.LocalAppendThread) // raft ignores it from other senders
	return &raftpb.Message{Type: raftpb.MsgHup.Enum(), To: &self, From: &local, Term: &term}
}

// ask makes raft ask the other members for pre-votes.
//
// raft panics at an election if entries are gone from memory that it does not know to be
// applied. boundLog drops only older entries: see beyond. etcd drops all but the last
// kept applied entries. So raft must know of enough entries, and no entry may be applied
// before raft has the message:
//   - raft knows that the entries up to settled are applied. etcd got them before it
//     learned that there is no leader, and raft sends a batch only when the previous
//     one is done.
//   - No entry changes the database while ask holds its lock. Entries that are replayed
//     after a start change nothing, so ask does nothing until the member is ready.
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
