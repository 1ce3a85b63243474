package embed_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// A leader that exits without a transfer is replaced well within an election timeout, and its lost writes fail early.
//
// The test is not parallel: an in-process member shuts down step by step, on a busy machine so slowly that it seems
// alive.
func TestNextLeaderAtOnce(t *testing.T) {
	testenv.Long(t)                       // a lost write waits for ten seconds
	const slowElection = 20 * time.Second // must not elapse
	ms := startCluster(t, 3, func(c *embed.Config) {
		if c.Name != "m0" { // so that m0 wins the election
			c.Tick, c.Election = slowElection/100, slowElection
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	old := ms[0]
	if l := leader(t, ms); l != old {
		if _, err := l.Client().MoveLeader(ctx, old.Status().ID); err != nil {
			t.Fatal(err)
		}
	}
	rest := without(ms, old)
	calls := make(chan error)
	for i := range 20 { // some are in flight when the leader exits
		go func() {
			time.Sleep(time.Duration(i) * time.Millisecond)
			_, err := rest[i%2].Client().Put(ctx, fmt.Sprint("k", i), "v")
			if errors.Is(err, rpctypes.ErrTimeoutDueToLeaderFail) {
				err = nil // the outcome is unknown
			}
			calls <- err
		}()
	}
	time.Sleep(10 * time.Millisecond)
	began := time.Now()
	go old.Abandon(ctx)
	for range 20 {
		if err := <-calls; err != nil {
			t.Error(err)
		}
	}
	// A write that starts while the leader is being forgotten may be lost. It fails half an election timeout after the
	// leader change.
	if took := time.Since(began); took > slowElection*3/4 {
		t.Errorf("a write took %v", took)
	}
	if err := old.Abandon(ctx); err != nil {
		t.Error(err)
	}
	for _, m := range rest { // Stop would transfer leadership, and could wait for an election
		if err := m.Abandon(ctx); err != nil {
			t.Error(err)
		}
	}
}

func TestFalseSuspicionKeepsLeader(t *testing.T) {
	t.Parallel()
	ms := startCluster(t, 3)
	old := leader(t, ms)
	was := old.Status()
	for _, m := range without(ms, old) {
		m.ReplaceLeader(was.ID)
		if _, err := m.Client().Put(t.Context(), "k", "v"); err != nil {
			t.Error(err)
		}
		if now := m.Status(); now.Leader != was.ID || now.Term != was.Term {
			t.Errorf("the leader is %x in term %d, and was %x in term %d", now.Leader, now.Term, was.ID, was.Term)
		}
	}
}

// After a split vote a leader is elected before raft's election timeout.
func TestSplitVote(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	const election = 30 * time.Second
	ms := startFounders(t, 2, func(c *embed.Config) { c.Tick, c.Election = election/100, election })
	for _, m := range ms {
		defer m.Abandon(t.Context()) // Stop would transfer leadership, and could wait for an election
	}
	term := uint64(0)
	for ; ms[0].Status().Leader == 0 && term < 10_000; time.Sleep(100 * time.Millisecond) { // the first election
		term += 10
		ms[0].ForceCampaign(term)
	}
	for i, m := range ms {
		waitFor(t, "ready", m.Ready())
		eventually(t, "the streams are open", func() bool { return m.HasStreams(ms[1-i].Status().ID) })
	}
	for range 20 { // until both campaign before either receives the other's request
		term += 10
		if err := errors.Join(ms[0].ForceCampaign(term), ms[1].ForceCampaign(term)); err != nil {
			t.Fatal(err)
		}
		for end := time.Now().Add(election * 9 / 10); ms[0].Status().Term <= term; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("there is no leader")
			}
		}
		if ms[0].Status().Term == term+2 {
			return
		}
	}
	t.Error("no vote was split")
}

// A stopped or busy process is not considered dead: its kernel accepts connections.
func TestPausedIsNotExited(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0") // nobody accepts
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	m := startReady(t, fastConfig(t))
	if err := m.SetPeerURL(t.Context(), "http://"+l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if m.HasExited(m.Status().ID) {
		t.Error("HasExited is true although the port is open")
	}
	l.Close()
	if !m.HasExited(m.Status().ID) {
		t.Error("HasExited is false although the port is closed")
	}
	_, port, _ := net.SplitHostPort(l.Addr().String())
	if err := m.SetPeerURL(t.Context(), "http://localhost:"+port); err != nil {
		t.Fatal(err)
	}
	if m.HasExited(m.Status().ID) {
		t.Error("HasExited is true although the host name may now resolve to another machine")
	}
}

// raft panics if it campaigns at the wrong moment; see MaybeCampaign. So followers lose their leader here while they
// apply or replay entries. etcd retains few entries, to make such moments likelier. QUORATE_HEIR=200 sets the rounds.
func TestCampaignDuringReplay(t *testing.T) {
	t.Parallel()
	times, _ := strconv.Atoi(cmp.Or(os.Getenv("QUORATE_HEIR"), "1"))
	configs := map[string]embed.Config{}
	ms := startCluster(t, 3, func(c *embed.Config) {
		if !raceDetector { // etcd itself races on the alarm list when it installs a raft snapshot
			c.EtcdConfig = func(e *embed.EtcdConfig) { e.SnapshotCatchUpEntries = 5 }
		}
		configs[c.Name] = *c
	})
	members := map[string]*embed.Member{}
	for i, m := range ms {
		members[fmt.Sprint("m", i)] = m
	}
	restart := func(name string) {
		if err := members[name].Abandon(t.Context()); err != nil {
			t.Fatal(err)
		}
		members[name] = start(t, configs[name])
	}
	for i := range times {
		var lead, fresh, other string
		eventually(t, "there is one leader", func() bool {
			lead = ""
			fresh = ""
			other = ""
			for name, m := range members {
				switch s := m.Status(); {
				case s.Leader == s.ID:
					lead = name
				case s.Leader == 0:
					return false
				case fresh == "":
					fresh = name
				default:
					other = name
				}
			}
			return lead != "" && other != ""
		})
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		var writers sync.WaitGroup
		client := members[other].Client()
		for w := range 16 {
			writers.Go(func() {
				for ctx.Err() == nil {
					client.Put(ctx, fmt.Sprint("k", w), "v")
				}
			})
		}
		time.Sleep(50 * time.Millisecond)
		restart(fresh)
		time.Sleep(time.Duration(i*7%100) * time.Millisecond)
		restart(lead)
		eventually(t, "writes resume", func() bool {
			_, err := members[fresh].Client().Put(ctx, "on", "v")
			return err == nil
		})
		cancel()
		writers.Wait()
		for name, m := range members {
			if err := m.Err(); err != nil {
				t.Fatalf("round %d: %s died: %v", i, name, err)
			}
		}
	}
}
