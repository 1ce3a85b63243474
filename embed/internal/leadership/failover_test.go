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
func playSchedule(rank int, election time.Duration, jitter float64, leader func(at time.Duration) uint64) (asks, looks []time.Duration, end time.Duration) {
	s := campaignSchedule{dead: 1, rank: rank, election: election}
	for at := time.Duration(0); ; {
		do := s.next(at, leader(at), jitter)
		if do.done {
			return asks, looks, at
		}
		looks = append(looks, at)
		if do.campaign {
			asks = append(asks, at)
		}
		at += do.wait
	}
}

func noLeader(time.Duration) uint64 { return 0 }

func TestCampaignSchedule(t *testing.T) {
	const election = time.Second
	for _, jitter := range []float64{0, 0.5, 0.999} {
		for rank := -1; rank < 8; rank++ {
			asks, looks, end := playSchedule(rank, election, jitter, noLeader)
			if end < election || end > election+election/10 {
				t.Errorf("turn %d ends after %v, not when raft's own clock takes over", rank, end)
			}
			if len(looks) > 1000 {
				t.Errorf("turn %d looks %d times", rank, len(looks))
			}
			if rank < 0 {
				if len(asks) > 0 {
					t.Errorf("a learner stands after %v", asks[0])
				}
				continue
			}
			// Each one has an eighth of the time for itself.
			first := election/400 + time.Duration(rank)*election/8
			if first < election && (len(asks) == 0 || asks[0] < first || asks[0] > first+election/100) {
				t.Errorf("turn %d asks after %v, not %v", rank, asks, first)
			}
			// All times follow the election timeout.
			slow, _, _ := playSchedule(rank, 10*election, jitter, noLeader)
			if len(slow) != len(asks) {
				t.Fatalf("with ten times the timeout turn %d asks %d times, not %d", rank, len(slow), len(asks))
			}
			for i := range slow {
				if d := slow[i] - 10*asks[i]; d.Abs() > time.Microsecond {
					t.Errorf("with ten times the timeout turn %d asks after %v, not 10 × %v", rank, slow[i], asks[i])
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
			t.Errorf("%s: it ends after %v", c.name, end)
		}
	}
}

// Only a refused connection proves that the process has exited.
func TestClassifyDials(t *testing.T) {
	dial := func(err error) error { return &net.OpError{Op: "dial", Err: os.NewSyscallError("connect", err)} }
	refused, reset := dial(syscall.ECONNREFUSED), dial(syscall.ECONNRESET)
	for _, c := range []struct {
		answers      []error
		gone, unsure bool
	}{
		{[]error{refused}, true, false},
		{[]error{refused, refused}, true, false},
		{[]error{nil}, false, true}, // it lives, is paused, or its files are being closed
		{[]error{reset}, false, true},
		{[]error{refused, nil}, false, true},
		{[]error{refused, dial(syscall.ETIMEDOUT)}, false, false},
		{[]error{&net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}}, false, false},
		{[]error{dial(syscall.EHOSTUNREACH)}, false, false},
		{[]error{dial(syscall.ENETUNREACH), refused}, false, false},
		{[]error{dial(syscall.EMFILE)}, false, false}, // of our own
		{[]error{errHostName}, false, false},
	} {
		if gone, unsure := classifyDials(c.answers); gone != c.gone || unsure != c.unsure {
			t.Errorf("%v: gone %t, unsure %t", c.answers, gone, unsure)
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
		t.Error("a member is lost that has streams, or that never had any")
	}
	one()
	select {
	case <-h.streamsClosed:
		t.Error("one of two streams has ended")
	case <-time.After(20 * time.Millisecond):
	}
	two()
	<-h.streamsClosed
	if !h.isDisconnected(7) {
		t.Error("its streams have ended, and it is not lost")
	}
	three := stream()
	defer three()
	if h.isDisconnected(7) {
		t.Error("it is back, and lost")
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
		t.Error("it rests as if it had asked")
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
		t.Error("it has refused no vote")
	}
	h.ObserveSent(message(raftpb.MsgPreVoteResp, true))
	h.ObserveSent(message(raftpb.MsgPreVoteResp, true))
	if len(h.preVoteRejected) != 1 {
		t.Error("it has refused a vote, and does not know")
	}
	for rank, asks := range map[int]bool{3: true, 0: true, -1: false} {
		s := campaignSchedule{dead: 1, rank: rank, election: time.Second}
		s.next(0, 1, 0)
		s.moveToFront()
		if do := s.next(10*time.Millisecond, 0, 0); do.campaign != asks {
			t.Errorf("turn %d asks: %t", rank, do.campaign)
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
			t.Errorf("with pre-votes %t they are off: %t", preVote, h.disabled)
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
		t.Errorf("the turns are %v, not %v", got, want)
	}
}

// raft panics if it campaigns after entries that it does not know to be applied were dropped from memory. canCampaign
// excludes every such case, even if one more entry is applied meanwhile, and few others.
func TestCanCampaign(t *testing.T) {
	const kept = 3
	allowed := 0
	for end := uint64(1); end <= 8; end++ {
		for known := uint64(0); known <= end; known++ { // by raft, to have taken effect
			for applied := known; applied <= end; applied++ {
				for settled := uint64(0); settled <= known; settled++ {
					if !canCampaign(settled, applied, kept) {
						continue
					}
					allowed++
					gone := uint64(1) // as etcd drops them
					if next := min(applied+1, end); next > kept {
						gone = next - kept
					}
					if p := campaignPanic(t, known, end, gone); p != nil {
						t.Errorf("raft knows of %d, %d of %d took effect, %d are gone: %v", known, applied, end, gone, p)
					}
				}
			}
		}
	}
	if allowed < 100 || !canCampaign(8, 8, kept) {
		t.Errorf("it may stand in %d cases", allowed)
	}
	if campaignPanic(t, 1, 8, 4) == nil {
		t.Error("raft does not panic any more: mayStand and the lock around it may go")
	}
}

// campaignPanic campaigns with a log that is committed up to end, applied up to known, and compacted up to gone. It
// returns the panic, if any.
func campaignPanic(t *testing.T, known, end, gone uint64) (panicked any) {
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
	if gone > 0 {
		if err := s.Compact(gone); err != nil {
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
	step("to stand in an earlier term", hupMsg(2, 4), 1, raft.StateFollower)
	step("to forget the leader", ForgetLeaderMsg(2, 5), 0, raft.StateFollower)
	step("to stand", hupMsg(2, 5), 0, raft.StatePreCandidate)
	step("a heartbeat of who was forgotten", heartbeat, 1, raft.StateFollower)
}

type quietLogger struct{ *raft.DefaultLogger }

func (quietLogger) Infof(string, ...any)    {}
func (quietLogger) Warningf(string, ...any) {}
