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
// the leader, and asks for votes in the order of its rank (campaignSchedule). It asks for pre-votes first. Members that
// still hear from the leader refuse pre-votes, so a member that wrongly suspects the leader cannot depose it.
type failover struct {
	disabled       bool
	catchUpEntries uint64 // how many applied log entries stay in memory

	heartbeats heartbeatMonitor

	mu              sync.Mutex
	streams         map[uint64]int // number of open message streams from each member; 0 if all have ended
	streamsClosed   chan struct{}  // signals that all streams of some member have ended
	preVoteRejected chan struct{}  // signals that this member refused a pre-vote
	voteSplit       chan struct{}  // signals that this member refused its vote to a member with a higher ID
}

func newFailover() *failover {
	return &failover{heartbeats: heartbeatMonitor{epoch: time.Now()}, streams: map[uint64]int{}, streamsClosed: make(chan struct{}, 1), preVoteRejected: make(chan struct{}, 1), voteSplit: make(chan struct{}, 1)}
}

// configure reads the relevant settings from etcd's configuration. The quick failover is
// off if pre-votes are off, because a wrong suspicion would then depose a live leader.
func (f *failover) configure(c *etcdembed.Config) {
	f.disabled, f.catchUpEntries = !c.PreVote, c.SnapshotCatchUpEntries
}

// trackStreams wraps the handler of the raft port and counts each member's streams.
func (f *failover) trackStreams(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, rafthttp.RaftStreamPrefix+"/") {
			if id, err := types.IDFromString(r.Header.Get("X-Server-From")); err == nil {
				f.addStreams(uint64(id), 1)
				context.AfterFunc(r.Context(), func() { f.addStreams(uint64(id), -1) }) // the context ends with the connection
			}
		}
		next.ServeHTTP(w, r)
	})
}

func (f *failover) addStreams(id uint64, n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.streams[id] += n
	if f.streams[id] == 0 {
		wait.Signal(f.streamsClosed)
	}
}

// observeSent is called with each raft message that this member sends on a stream. It notes answers
// to a leader, and signals when the message refuses a pre-vote or a vote.
func (f *failover) observeSent(message []byte) {
	kind, ok := raftport.MessageType(message)
	if ok && (kind == raftpb.MsgHeartbeatResp || kind == raftpb.MsgAppResp) {
		f.heartbeats.recordResponse()
	}
	if !ok || (kind != raftpb.MsgPreVoteResp && kind != raftpb.MsgVoteResp) {
		return
	}
	var m raftpb.Message
	switch {
	case proto.Unmarshal(message, &m) != nil || !m.GetReject():
	case m.GetType() == raftpb.MsgPreVoteResp:
		wait.Signal(f.preVoteRejected)
	case m.GetFrom() < m.GetTo():
		wait.Signal(f.voteSplit)
	}
}

// isDisconnected reports whether a member had open streams and all of them have ended.
func (f *failover) isDisconnected(id uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, ok := f.streams[id]
	return ok && n == 0
}

// watchLeaderExit watches for the end of the leader's process, for as long as the member lives.
func (m *Member) watchLeaderExit() {
	for {
		select {
		case <-m.failover.streamsClosed:
		case <-m.ctx.Done():
			return
		}
		leader := uint64(m.srv.Leader())
		if leader != uint64(m.srv.MemberID()) && m.failover.isDisconnected(leader) && m.hasExited(leader) {
			m.log.Info("the raft leader's process exited: electing a new leader", "leader", types.ID(leader))
			m.replaceLeader(leader)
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
		case <-m.failover.voteSplit:
		case <-m.ctx.Done():
			return
		}
		if !wait.Sleep(m.ctx, m.cfg.Election/10) { // a third member's vote may still decide
			return
		}
		if s := m.private.Raft.Status(); s.Lead == raft.None && s.GetVote() == s.ID {
			_, _ = m.maybeCampaign(s.GetTerm(), s.Applied) // if it cannot ask, raft's own timer decides
			wait.Sleep(m.ctx, m.cfg.Election)
		}
		select {
		case <-m.failover.voteSplit: // drop an old signal
		default:
		}
	}
}

// hasExited reports whether a member's machine refuses connections to its raft port.
// Silence and every other error say nothing about the process.
func (m *Member) hasExited(id uint64) bool {
	members := m.Members()
	i := slices.IndexFunc(members, func(x MemberInfo) bool { return x.ID == id })
	if i < 0 || len(members[i].PeerURLs) == 0 {
		return false
	}
	for try := range 6 { // the kernel may not have closed all files of the dead process yet
		var errs []error
		for _, u := range members[i].PeerURLs {
			errs = append(errs, m.dialPeer(u))
		}
		if exited, retry := classifyDials(errs); !retry {
			return exited
		}
		if !wait.Sleep(m.ctx, m.cfg.Election/1000<<try) || !m.failover.isDisconnected(id) {
			return false
		}
	}
	return false
}

// classifyDials judges the results of connecting to all addresses of a member. For a moment, a live process and a process
// that is closing its files may look alike.
func classifyDials(errs []error) (exited, retry bool) {
	exited = true
	for _, err := range errs {
		switch {
		case errors.Is(err, syscall.ECONNREFUSED):
		case err == nil, errors.Is(err, syscall.ECONNRESET): // the port was closed meanwhile
			exited, retry = false, true
		default:
			return false, false
		}
	}
	return exited, retry
}

var errHostName = errors.New("the address is a host name, so it is unknown which machine answers")

func (m *Member) dialPeer(peerURL string) error {
	u, err := url.Parse(peerURL)
	if err != nil {
		return err
	}
	if _, err := netip.ParseAddrPort(u.Host); err != nil {
		return errHostName
	}
	d := net.Dialer{Timeout: m.cfg.Election / 2}
	c, err := d.DialContext(m.ctx, "tcp", u.Host)
	if err == nil {
		c.Close()
	}
	return err
}

// replaceLeader forgets the dead leader and starts an election.
func (m *Member) replaceLeader(dead uint64) {
	self := uint64(m.srv.MemberID())
	schedule := campaignSchedule{dead: dead, rank: rankOf(self, dead, m.Members()), election: m.cfg.Election}
	var delivered, raftApplied uint64 // see ask
	markDead := sync.OnceFunc(func() { m.gates.Leaderships.Doom(dead) })
	select {
	case <-m.failover.preVoteRejected: // drop an old signal
	default:
	}
	for began := time.Now(); ; {
		term, committed := m.srv.Term(), m.srv.CommittedIndex() // read these before reading the leader's ID
		leader := uint64(m.srv.Leader())
		if leader == 0 {
			raftApplied = delivered
		} else {
			delivered = committed
		}
		step := schedule.next(time.Since(began), leader, rand.Float64())
		if step.done {
			return
		}
		markDead() // before raft forgets the leader: the next leader may be known at once
		err := m.srv.Process(m.ctx, forgetLeaderMsg(self, term))
		if err == nil {
			m.gates.Leaderships.Orphan(m.ctx)
		}
		if err == nil && step.campaign {
			var started bool
			if started, err = m.maybeCampaign(term, raftApplied); !started {
				step.wait = schedule.resetBackoff()
			}
		}
		if err != nil {
			return
		}
		t := time.NewTimer(step.wait)
		select {
		case <-t.C:
		case <-m.failover.preVoteRejected:
			schedule.moveToFront()
		case <-m.ctx.Done():
		}
		t.Stop()
		if m.ctx.Err() != nil {
			return
		}
	}
}

// forgetLeaderMsg and hup build raft messages that are valid only in the dead leader's term.
// raft drops them once the election of the next term has begun. Otherwise a late
// request for votes would restart that election.
func forgetLeaderMsg(self, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgForgetLeader.Enum(), To: &self, From: &self, Term: &term}
}

func hupMsg(self, term uint64) *raftpb.Message {
	local := uint64(raft.LocalAppendThread) // raft ignores it from other senders
	return &raftpb.Message{Type: raftpb.MsgHup.Enum(), To: &self, From: &local, Term: &term}
}

// maybeCampaign makes raft ask the other members for pre-votes.
//
// raft panics at an election if a log entry was dropped from memory before raft learned
// that it is applied. runLogTrimmer never drops such an entry: see beyond. etcd drops all
// applied entries but the last failover.catchUpEntries. So raft must know of nearly all applied
// entries, and no further entry may be applied before raft has the message. Two facts
// ensure that:
//   - raft knows that the entries up to settled are applied. Either raft has said so, or
//     etcd received those entries before it learned that there is no leader, and raft
//     sends a batch only when the previous one is done.
//   - No entry can change the database while ask holds the database's write lock. That
//     lock does not stop entries that are replayed after a start, since they change
//     nothing. So ask does nothing until the member is ready.
func (m *Member) maybeCampaign(term, raftApplied uint64) (started bool, err error) {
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
		if !canCampaign(raftApplied, m.srv.AppliedIndex(), m.failover.catchUpEntries) {
			return false, nil
		}
		// srv.Process could deadlock here, because it takes the lock of the member list. etcd
		// takes the two locks in the opposite order: first the member list's, then the
		// database's.
		return true, node.Step(m.ctx, hupMsg(uint64(m.srv.MemberID()), term))
	})
}
