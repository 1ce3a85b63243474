package leadership

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	etcdembed "go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// playSchedule runs a campaignSchedule. leader returns the known leader at each time.
func playSchedule(
	rank int, election time.Duration, jitter float64, leader func(at time.Duration) uint64,
) (campaigns, polls []time.Duration, end time.Duration) {
	s := campaignSchedule{dead: 1, rank: rank, election: election}
	for at := time.Duration(0); ; {
		do := s.next(at, leader(at), jitter)
		if do.done {
			return campaigns, polls, at
		}
		polls = append(polls, at)
		if do.campaign {
			campaigns = append(campaigns, at)
		}
		at += do.wait
	}
}

func noLeader(time.Duration) uint64 { return 0 }

func TestCampaignSchedule(t *testing.T) {
	const election = time.Second
	for _, jitter := range []float64{0, 0.5, 0.999} {
		for rank := -1; rank < 8; rank++ {
			campaigns, polls, end := playSchedule(rank, election, jitter, noLeader)
			if end < election || end > election+election/10 {
				t.Errorf("rank %d stops after %v, want about the election timeout", rank, end)
			}
			if len(polls) > 1000 {
				t.Errorf("rank %d polls %d times", rank, len(polls))
			}
			if rank < 0 {
				if len(campaigns) > 0 {
					t.Errorf("a learner campaigns after %v", campaigns[0])
				}
				continue
			}
			// Each rank has an eighth of the timeout to itself.
			first := election/400 + time.Duration(rank)*election/8
			if first < election && (len(campaigns) == 0 || campaigns[0] < first || campaigns[0] > first+election/100) {
				t.Errorf("rank %d campaigns after %v, want %v", rank, campaigns, first)
			}
			// All delays scale with the election timeout.
			slow, _, _ := playSchedule(rank, 10*election, jitter, noLeader)
			if len(slow) != len(campaigns) {
				t.Fatalf("with ten times the timeout rank %d campaigns %d times, want %d", rank, len(slow), len(campaigns))
			}
			for i := range slow {
				if d := slow[i] - 10*campaigns[i]; d.Abs() > time.Microsecond {
					t.Errorf("with ten times the timeout rank %d campaigns after %v, want 10 × %v", rank, slow[i], campaigns[i])
				}
			}
		}
	}
}

// The schedule stops when there is a new leader, or the forgotten one is heard from again.
func TestCampaignScheduleStops(t *testing.T) {
	const election = time.Second
	for _, c := range []struct {
		name   string
		leader func(time.Duration) uint64
		end    time.Duration // at the latest
	}{
		{"another leads", func(at time.Duration) uint64 {
			if at < 100*time.Millisecond {
				return 0
			}
			return 2
		}, 200 * time.Millisecond},
		{"it lives", func(at time.Duration) uint64 {
			if at > 0 && at < 100*time.Millisecond {
				return 0
			}
			return 1
		}, 200 * time.Millisecond},
		{"what it had sent is still read", func(at time.Duration) uint64 {
			if at > 5*time.Millisecond && at < 20*time.Millisecond {
				return 1
			}
			return 0
		}, 2 * election},
	} {
		_, _, end := playSchedule(0, election, 0.5, c.leader)
		if end > c.end || (c.end > election && end < election) {
			t.Errorf("%s: the schedule stops after %v", c.name, end)
		}
	}
}

// Only a refused connection proves that the process has exited.
func TestClassifyDials(t *testing.T) {
	dial := func(err error) error { return &net.OpError{Op: "dial", Err: os.NewSyscallError("connect", err)} }
	refused, reset := dial(syscall.ECONNREFUSED), dial(syscall.ECONNRESET)
	for _, c := range []struct {
		errs         []error
		gone, unsure bool
	}{
		{[]error{refused}, true, false},
		{[]error{refused, refused}, true, false},
		{[]error{nil}, false, true}, // it is running, paused, or still closing its files
		{[]error{reset}, false, true},
		{[]error{refused, nil}, false, true},
		{[]error{refused, dial(syscall.ETIMEDOUT)}, false, false},
		{[]error{&net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}}, false, false},
		{[]error{dial(syscall.EHOSTUNREACH)}, false, false},
		{[]error{dial(syscall.ENETUNREACH), refused}, false, false},
		{[]error{dial(syscall.EMFILE)}, false, false}, // a local failure
		{[]error{errHostName}, false, false},
	} {
		if gone, unsure := classifyDials(c.errs); gone != c.gone || unsure != c.unsure {
			t.Errorf("%v: gone %t, unsure %t", c.errs, gone, unsure)
		}
	}
}

// A peer is disconnected when its last stream has closed, and not before.
func TestTrackStreams(t *testing.T) {
	h := NewFailover(Config{}, nil)
	open, release := make(chan struct{}), make(chan struct{})
	s := httptest.NewServer(h.TrackStreams(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		open <- struct{}{}
		select {
		case <-q.Context().Done():
		case <-release:
		}
	})))
	defer s.Close()
	defer close(release)
	stream := func() (end func()) {
		c, err := net.Dial("tcp", s.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(c, "GET /raft/stream/message/1 HTTP/1.1\r\nHost: x\r\nX-Server-From: 7\r\n\r\n")
		<-open
		return func() { c.Close() }
	}
	one, two := stream(), stream()
	if h.isDisconnected(7) || h.isDisconnected(8) {
		t.Error("a peer that has streams, or never had any, counts as disconnected")
	}
	one()
	select {
	case <-h.streamsClosed:
		t.Error("signalled although one stream is still open")
	case <-time.After(20 * time.Millisecond):
	}
	two()
	<-h.streamsClosed
	if !h.isDisconnected(7) {
		t.Error("a peer whose streams have closed counts as connected")
	}
	three := stream()
	defer three()
	if h.isDisconnected(7) {
		t.Error("a reconnected peer counts as disconnected")
	}
}

// A member that cannot campaign yet, because its disk is slow, retries after the shortest delay.
func TestCampaignBackoffResets(t *testing.T) {
	s := campaignSchedule{dead: 1, election: time.Second}
	at := time.Duration(0)
	for range 20 {
		at += s.next(at, 0, 0).wait
	}
	s.resetBackoff()
	if s.next(at, 0, 0).wait != s.election/200 {
		t.Error("the backoff was not reset")
	}
}

// A member that rejects a pre-vote has the better log, and campaigns at once, whatever its rank.
func TestBetterLogCampaignsAtOnce(t *testing.T) {
	h := NewFailover(Config{}, nil)
	message := func(kind raftpb.MessageType, reject bool) []byte {
		b, err := proto.Marshal(&raftpb.Message{Type: kind.Enum(), To: new(uint64(1)), Reject: &reject})
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	h.ObserveSent(message(raftpb.MsgPreVoteResp, false))
	h.ObserveSent(message(raftpb.MsgAppResp, true))
	if len(h.preVoteRejected) > 0 {
		t.Error("signalled although no pre-vote was rejected")
	}
	h.ObserveSent(message(raftpb.MsgPreVoteResp, true))
	h.ObserveSent(message(raftpb.MsgPreVoteResp, true))
	if len(h.preVoteRejected) != 1 {
		t.Error("a rejected pre-vote was not signalled")
	}
	for rank, campaigns := range map[int]bool{3: true, 0: true, -1: false} {
		s := campaignSchedule{dead: 1, rank: rank, election: time.Second}
		s.next(0, 1, 0)
		s.moveToFront()
		if do := s.next(10*time.Millisecond, 0, 0); do.campaign != campaigns {
			t.Errorf("rank %d campaigns: %t", rank, do.campaign)
		}
	}
}

// Without pre-votes, a campaign would depose a live leader.
func TestFailoverRequiresPreVote(t *testing.T) {
	for _, preVote := range []bool{true, false} {
		c := etcdembed.NewConfig()
		c.PreVote = preVote
		h := NewFailover(Config{}, nil)
		h.Configure(c)
		if h.disabled == preVote {
			t.Errorf("with PreVote %t, disabled is %t", preVote, h.disabled)
		}
	}
}

func TestRankOf(t *testing.T) {
	voters := []uint64{9, 3, 7} // 5 is a learner
	var got []int
	for _, self := range []uint64{3, 5, 7, 9} {
		got = append(got, rankOf(self, 7, voters))
	}
	if want := []int{0, -1, -1, 1}; !slices.Equal(got, want) {
		t.Errorf("the ranks are %v, want %v", got, want)
	}
}

// raft panics if it campaigns after entries that it does not know to be applied were dropped from memory. canCampaign
// excludes every such case, even if one more entry is applied meanwhile, and few others.
func TestCanCampaign(t *testing.T) {
	const retained = 3
	allowed := 0
	for end := uint64(1); end <= 8; end++ {
		for known := uint64(0); known <= end; known++ { // the applied index as raft knows it
			for applied := known; applied <= end; applied++ {
				for settled := uint64(0); settled <= known; settled++ {
					if !canCampaign(settled, applied, retained) {
						continue
					}
					allowed++
					compacted := uint64(1) // as etcd drops them
					if next := min(applied+1, end); next > retained {
						compacted = next - retained
					}
					if p := campaignPanic(t, known, end, compacted); p != nil {
						t.Errorf("raft knows of %d, %d of %d are applied, %d are compacted: %v", known, applied, end, compacted, p)
					}
				}
			}
		}
	}
	if allowed < 100 || !canCampaign(8, 8, retained) {
		t.Errorf("canCampaign allows %d cases", allowed)
	}
	if campaignPanic(t, 1, 8, 4) == nil {
		t.Error("raft no longer panics: canCampaign and the lock around it can be removed")
	}
}

// campaignPanic campaigns with a log that is committed up to end, applied up to known, and starts after compacted. It
// returns the panic, if any.
func campaignPanic(t *testing.T, known, end, compacted uint64) (panicked any) {
	t.Helper()
	s := raft.NewMemoryStorage()
	var entries []*raftpb.Entry
	for i := uint64(1); i <= end; i++ {
		entries = append(entries, &raftpb.Entry{Term: new(uint64(1)), Index: new(i)})
	}
	s.SetHardState(&raftpb.HardState{Term: new(uint64(1)), Commit: new(end)})
	if err := s.Append(entries); err != nil {
		t.Fatal(err)
	}
	n := newRaft(t, s, known)
	if compacted > 0 {
		if err := s.Compact(compacted); err != nil {
			t.Fatal(err)
		}
	}
	defer func() { panicked = recover() }()
	return n.Step(hupMsg(2, 1))
}

func newRaft(t *testing.T, s *raft.MemoryStorage, applied uint64) *raft.RawNode {
	t.Helper()
	n, err := raft.NewRawNode(&raft.Config{
		ID: 2, ElectionTick: 10, HeartbeatTick: 1, Storage: threeVoterStorage{s}, Applied: applied, MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 16,
		PreVote: true, CheckQuorum: true, Logger: quietLogger{&raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

type threeVoterStorage struct{ *raft.MemoryStorage }

func (v threeVoterStorage) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	h, _, err := v.MemoryStorage.InitialState()
	return h, &raftpb.ConfState{Voters: []uint64{1, 2, 3}}, err
}

// ReplaceLeader relies on this behaviour, which a raft upgrade may change.
func TestRaftAcceptsFailoverMessages(t *testing.T) {
	s := raft.NewMemoryStorage()
	s.SetHardState(&raftpb.HardState{Term: new(uint64(5))})
	n := newRaft(t, s, 0)
	heartbeat := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(5))}
	step := func(what string, m *raftpb.Message, leader uint64, state raft.StateType) {
		t.Helper()
		if err := n.Step(m); err != nil {
			t.Errorf("%s: %v", what, err)
		}
		if got := n.BasicStatus(); got.Lead != leader || got.RaftState != state || got.HardState.GetTerm() != 5 {
			t.Errorf("%s: leader %d, %v, term %d", what, got.Lead, got.RaftState, got.HardState.GetTerm())
		}
	}
	step("a heartbeat", heartbeat, 1, raft.StateFollower)
	step("to forget the leader of an earlier term", ForgetLeaderMsg(2, 4), 1, raft.StateFollower)
	step("to campaign in an earlier term", hupMsg(2, 4), 1, raft.StateFollower)
	step("to forget the leader", ForgetLeaderMsg(2, 5), 0, raft.StateFollower)
	step("to campaign", hupMsg(2, 5), 0, raft.StatePreCandidate)
	step("a heartbeat from the forgotten leader", heartbeat, 1, raft.StateFollower)
}

type quietLogger struct{ *raft.DefaultLogger }

func (quietLogger) Infof(string, ...any)    {}
func (quietLogger) Warningf(string, ...any) {}
