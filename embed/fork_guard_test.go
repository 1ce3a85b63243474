package embed_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// shortLog makes a member need a raft snapshot after it has missed 30 writes.
func shortLog(e *embed.EtcdConfig) { e.SnapshotCount, e.SnapshotCatchUpEntries = 5, 5 }

// putMany writes n keys with that prefix.
func putMany(t *testing.T, m *embed.Member, prefix string, n int) {
	t.Helper()
	for i := range n {
		eventually(t, "a write succeeds", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			_, err := m.Client().Put(ctx, fmt.Sprint(prefix, i), "")
			return err == nil
		})
	}
}

// countLocal returns how many keys with that prefix m has itself.
func countLocal(t *testing.T, m *embed.Member, prefix string) int64 {
	t.Helper()
	r, err := m.Client().Get(t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithSerializable())
	if err != nil {
		t.Fatal(err)
	}
	return r.Count
}

// makeLeader transfers the leadership to one of ms.
func makeLeader(t *testing.T, ms []*embed.Member, to *embed.Member) {
	t.Helper()
	eventually(t, "the leadership is transferred", func() bool {
		from := leader(t, ms)
		return from == to || from.TransferLeadership(t.Context(), to.Status().ID) == nil && leader(t, ms) == to
	})
}

// Two voters are rolled back, and continue without the third. Their leader sends it nothing, and both know why.
func TestLeaderRefusesForkedMember(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, tt := range []struct {
		name   string
		theirs int // writes on the rolled-back side
		log    func(*embed.EtcdConfig)
	}{
		{"shorter", 1, nil},
		{"other", 60, nil},
		{"compacted", 90, shortLog},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			var configs []embed.Config
			ms := startCluster(t, 3, func(c *embed.Config) {
				c.EtcdConfig = tt.log
				configs = append(configs, *c)
			})
			var images []string
			for i, c := range configs[:2] {
				stop(t, ms[i])
				images = append(images, t.TempDir())
				if err := os.CopyFS(images[i], os.DirFS(c.Dir)); err != nil {
					t.Fatal(err)
				}
				ms[i] = startReady(t, c)
			}
			putMany(t, ms[2], "mine", 30)
			for _, m := range slices.Backward(ms) {
				stop(t, m)
			}
			lastTerm := ms[2].Status().Term + 1 // it may have voted since

			for i, c := range configs[:2] {
				if err := errors.Join(os.RemoveAll(c.Dir), os.CopyFS(c.Dir, os.DirFS(images[i]))); err != nil {
					t.Fatal(err)
				}
				ms[i] = start(t, c)
			}
			for i := 0; ms[0].Status().Term <= lastTerm; i++ { // so the third deposes nobody
				makeLeader(t, ms[:2], ms[i%2])
			}
			putMany(t, ms[0], "theirs", tt.theirs)
			lead, forked := leader(t, ms[:2]), start(t, configs[2])
			obeys := func() bool { return forked.Status().Leader != 0 || forked.Err() != nil }
			eventually(t, "both sides report the refusal", func() bool {
				own, leaders := forked.Status(), lead.Status()
				return obeys() || slices.Contains(leaders.Refused, own.ID) && slices.Contains(own.RefusedBy, leaders.ID)
			})
			for _, m := range ms[:2] { // one of them does not lead, like a leader that has stepped down since
				if m.PostHeartbeat(t.Context(), configs[2].PeerURL, forked.Status().ID) == nil {
					t.Errorf("%s has sent a queued heartbeat", m.Name())
				}
			}
			time.Sleep(20 * configs[0].Tick)
			if obeys() {
				t.Fatalf("a message of the leader has reached the member: %v", forked.Err())
			}
			if mine, theirs := countLocal(t, forked, "mine"), countLocal(t, forked, "theirs"); mine != 30 || theirs != 0 {
				t.Errorf("it has %d of its 30 keys, and %d of the other side's", mine, theirs)
			}
		})
	}
}

// A leader that does not know yet that it was deposed lacks entries too, and refuses nobody for that.
func TestDeposedLeaderRefusesNobody(t *testing.T) {
	t.Parallel()
	m := startReady(t, fastConfig(t))
	term := m.LeaderTerm()
	if m.RefusesLongerLog(term+1) || m.Status().Refused != nil {
		t.Error("it refuses a member of a later term")
	}
	if !m.RefusesLongerLog(term) {
		t.Error("it does not refuse a member of its own term")
	}
}

// A stream may still have a leader's messages in its queue after that has stepped down. A follower's stream has none.
func TestStreamStaysGuardedAfterSteppingDown(t *testing.T) {
	t.Parallel()
	ms := startCluster(t, 2)
	makeLeader(t, ms, ms[0])
	openedAsLeader := ms[0].OpenStreamToLongerLog()
	makeLeader(t, ms, ms[1])
	eventually(t, "a follower's stream passes", func() bool {
		_, err := ms[0].OpenStreamToLongerLog().Write([]byte("vote"))
		return err == nil
	})
	if _, err := openedAsLeader.Write([]byte("heartbeat")); err == nil {
		t.Error("a former leader has sent a queued message")
	}
}

// A member that was away catches up in any case. It retains its data first if the leader's WAL lacks its last entry,
// but does not wait for a disk that hangs.
func TestUnverifiedSnapshot(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	var configs []embed.Config
	retained := make(chan string, 10)
	ms := startCluster(t, 5, func(c *embed.Config) {
		c.EtcdConfig = shortLog
		c.BeforeUnverifiedCopy = func(_ context.Context, m *embed.Member, _ int64) {
			retained <- fmt.Sprint(m.Name(), ": ", countLocal(t, m, "old"), " old, ", countLocal(t, m, "new"), " new")
			<-t.Context().Done()
		}
		configs = append(configs, *c)
	})
	const missed = 150
	catchUp := func(i int) {
		ms[i] = startReady(t, configs[i])
		eventually(t, "the member catches up", func() bool { return countLocal(t, ms[i], "new") == missed })
	}
	putMany(t, ms[4], "old", 3)
	stop(t, ms[4])
	stop(t, ms[3])
	putMany(t, ms[0], "new", missed)
	catchUp(3)
	if len(retained) > 0 {
		t.Fatalf("the leader has the entry, but data is retained by %s", <-retained)
	}
	makeLeader(t, ms[:4], ms[3]) // a raft snapshot has replaced its WAL
	catchUp(4)
	if len(retained) != 1 {
		t.Fatalf("data was retained %d times", len(retained))
	}
	if got, want := <-retained, "m4: 3 old, 0 new"; got != want {
		t.Errorf("retained is %s, want %s", got, want)
	}
}
