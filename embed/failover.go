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

// A Failover elects a new leader sooner than raft's election timeout would.
//
// When a process dies and its machine stays up, the kernel immediately closes its connections and refuses new ones. A
// member that sees both happen to its leader forgets that leader, and campaigns in rank order (campaignSchedule). It
// starts with a pre-vote, which members that still hear from the leader reject. So a false suspicion deposes nobody.
type failover struct {
	disabled       bool
	catchUpEntries uint64 // how many applied log entries stay in memory

	heartbeats heartbeatMonitor

	mu              sync.Mutex
	streams         map[uint64]int // open raft streams by member; 0 if all have closed
	streamsClosed   chan struct{}  // signals that all streams of some member have closed
	preVoteRejected chan struct{}  // signals that this member rejected a pre-vote
	voteSplit       chan struct{}  // signals that this member refused its vote to a member with a higher ID
}

func newFailover() *failover {
	return &failover{heartbeats: heartbeatMonitor{epoch: time.Now()}, streams: map[uint64]int{}, streamsClosed: make(chan struct{}, 1), preVoteRejected: make(chan struct{}, 1), voteSplit: make(chan struct{}, 1)}
}

// Configure reads etcd's settings, and must be called before Start. Fast failover is disabled without pre-votes,
// because a false suspicion would then depose a live leader.
func (f *failover) configure(c *etcdembed.Config) {
	f.disabled, f.catchUpEntries = !c.PreVote, c.SnapshotCatchUpEntries
}

// trackStreams wraps the handler of the raft port and counts each member's streams.
func (f *failover) trackStreams(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, rafthttp.RaftStreamPrefix+"/") {
			if id, err := types.IDFromString(r.Header.Get("X-Server-From")); err == nil {
				f.addStreams(uint64(id), 1)
				context.AfterFunc(r.Context(), func() { f.addStreams(uint64(id), -1) }) // cancelled when the connection closes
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

// observeSent must be called with each raft message that this member sends on a stream. It records responses to a
// leader, and rejections of votes and pre-votes.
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

// isDisconnected reports whether a member had open streams and all of them have closed.
func (f *failover) isDisconnected(id uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, ok := f.streams[id]
	return ok && n == 0
}

// watchLeaderExit starts an election whenever the leader's process exits.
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

// breakTies resolves split votes. Two candidates of one term reject each other, and raft then waits another election
// timeout, which no short lease survives. So the candidate with the lower ID campaigns again sooner. Its pre-vote
// deposes no leader that a majority hears. It retries only once, because distant members could keep colliding.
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
			_, _ = m.maybeCampaign(s.GetTerm(), s.Applied) // on failure, raft's own timer takes over
			wait.Sleep(m.ctx, m.cfg.Election)
		}
		select {
		case <-m.failover.voteSplit: // drop an old signal
		default:
		}
	}
}

// hasExited reports whether a member's machine refuses connections to its raft port. Timeouts and other errors prove
// nothing about the process.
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

// classifyDials interprets the results of dialing all addresses of a member. It asks for a retry while a live process
// cannot be told from one that is still closing its files.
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
	var delivered, raftApplied uint64 // see maybeCampaign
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

// forgetLeaderMsg, like hupMsg, builds a message that is valid only in the dead leader's term. raft drops it once the
// next election has begun, which a late message would otherwise restart.
func forgetLeaderMsg(self, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgForgetLeader.Enum(), To: &self, From: &self, Term: &term}
}

func hupMsg(self, term uint64) *raftpb.Message {
	local := uint64(raft.LocalAppendThread) // raft ignores it from other senders
	return &raftpb.Message{Type: raftpb.MsgHup.Enum(), To: &self, From: &local, Term: &term}
}

// maybeCampaign starts a pre-vote if that is safe.
//
// raft panics at an election if a log entry was dropped from memory before raft learned that it is applied. Package
// maintenance never trims such an entry, but etcd drops all applied entries except the last catchUpEntries. So raft
// must know of nearly all applied entries, and no further entry may be applied before raft has the message. Two facts
// ensure that:
//   - raft knows that the entries up to raftApplied are applied. Either raft has reported that, or etcd received them
//     before it learned that there is no leader, and raft delivers a batch only when the previous one is done.
//   - No entry can change the database while maybeCampaign holds its write lock. The lock does not stop entries that
//     are replayed after a restart, since they change nothing. So nothing is done until the member is ready.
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
