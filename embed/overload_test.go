package embed_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/api/v3/version"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/testenv"
)

// revokeMany revokes 200 leases through c, and checks that m batches their commits. It allows for periodic commits, so
// a busy machine does not fail the test.
func revokeMany(t *testing.T, c *clientv3.Client, m *embed.Member) {
	t.Helper()
	const n = 200
	var ids []clientv3.LeaseID
	for range n {
		l, err := c.Grant(t.Context(), 600)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, l.ID)
	}
	be := m.Server().Backend()
	commits := be.(interface{ Commits() int64 }).Commits
	before, began := commits(), time.Now()
	for _, id := range ids {
		if _, err := c.Revoke(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := m.Client().Get(t.Context(), "k"); err != nil {
		t.Fatal(err)
	}
	if got := commits() - before; got > n/4+int64(time.Since(began)/(100*time.Millisecond)) {
		t.Errorf("%d revocations made %d commits", n, got)
	}

	// A snapshot does not bring the leases back.
	file := t.TempDir() + "/db"
	if _, err := m.SaveSnapshot(t.Context(), file); err != nil {
		t.Fatal(err)
	}
	copied := backend.NewDefaultBackend(m.Server().Logger(), file)
	defer copied.Close()
	tx := copied.BatchTx()
	tx.LockOutsideApply()
	defer tx.Unlock()
	if left := schema.MustUnsafeGetAllLeases(tx); len(left) > 0 {
		t.Errorf("the snapshot has %d revoked leases", len(left))
	}
}

func TestRevocationsShareCommits(t *testing.T) {
	t.Parallel()
	m := startReady(t, fastConfig(t))
	revokeMany(t, m.Client(), m)
	if _, err := m.Client().Defragment(t.Context(), ""); err != nil {
		t.Fatal(err)
	}
	revokeMany(t, m.Client(), m)
}

// Each commit takes two syncs, in which nothing is applied. So a compaction must make few of them.
func TestCompactionMakesFewCommits(t *testing.T) {
	t.Parallel()
	m := startReady(t, fastConfig(t))
	var puts []clientv3.Op
	for i := range 100 {
		puts = append(puts, clientv3.OpPut(fmt.Sprint(i), ""))
	}
	var revision int64
	for range 300 {
		r, err := m.Client().Txn(t.Context()).Then(puts...).Commit()
		if err != nil {
			t.Fatal(err)
		}
		revision = r.Header.Revision
	}
	commits := m.Server().Backend().(interface{ Commits() int64 }).Commits
	before, began := commits(), time.Now()
	if _, err := m.Client().Compact(t.Context(), revision, clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
	if got := commits() - before; got > 10+int64(time.Since(began)/(500*time.Millisecond)) {
		t.Errorf("a compaction of 30,000 keys made %d commits", got)
	}
}

// A stalled member accepts no more entries. It later gets a raft snapshot, and still batches its revocations.
func TestBacklogAndRaftSnapshot(t *testing.T) {
	testenv.Long(t)
	if raceDetector {
		t.Skip("etcd replaces its alarm list without a lock when it installs a raft snapshot")
	}
	t.Parallel()
	const limit = 1 << 20
	ms := startCluster(t, 3, func(c *embed.Config) {
		c.EtcdConfig = func(e *embed.EtcdConfig) { e.SnapshotCount, e.SnapshotCatchUpEntries = 300, 10 }
	})
	lead := leader(t, ms)
	slow := without(ms, lead)[0]
	write := func(n, size int) {
		for range n {
			if _, err := lead.Client().Put(t.Context(), "k", strings.Repeat("x", size)); err != nil {
				t.Fatal(err)
			}
		}
	}
	awaitStart(t, slow)
	old := slow.Server().Backend()
	resume := slow.Stall()
	defer resume()
	if slow.LimitBacklog(false, limit) {
		t.Error("a member without a backlog pauses")
	}
	write(6, limit/4) // fewer entries than the leader retains, or a late member would get the raft snapshot now
	eventually(t, "the member pauses", func() bool { return slow.LimitBacklog(false, limit) })
	write(600, 16<<10)
	if size := slow.LogSize(); size > 3*limit {
		t.Errorf("%d bytes of the log are in its memory", size)
	}
	resume()
	eventually(t, "the member resumes", func() bool { return !slow.LimitBacklog(true, limit) })
	eventually(t, "the member has installed a raft snapshot", func() bool { return slow.Server().Backend() != old })
	revokeMany(t, lead.Client(), slow)
}

// The leader throttles writes while both followers store entries without applying them, but not for just one.
func TestLeaderThrottlesForMajority(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ms := startCluster(t, 3)
	lead := leader(t, ms)
	followers := without(ms, lead)
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer cancel()
	for range 32 {
		writers.Go(func() {
			for ctx.Err() == nil {
				lead.Client().Put(ctx, "k", "")
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	for _, m := range followers {
		awaitStart(t, m)
	}
	defer followers[0].Stall()()
	resume := followers[1].Stall()
	defer resume()
	eventually(t, "the leader throttles writes", func() bool { return lead.Load().Backpressure > 0 })
	resume()
	eventually(t, "the leader stops throttling", func() bool { return lead.Load().Backpressure == 0 })
}

// awaitStart waits until m has applied the member names and the cluster version. etcd applies them under a lock that
// every incoming message needs, so a member stalled there would receive nothing.
func awaitStart(t *testing.T, m *embed.Member) {
	t.Helper()
	eventually(t, "the member has applied the initial entries", func() bool {
		v := m.Server().ClusterVersion()
		return v != nil && v.String() == version.Cluster(version.Version)+".0" &&
			!slices.ContainsFunc(m.Members(), func(m embed.MemberInfo) bool { return m.Name == "" })
	})
}

// A write that admission control rejects is never stored, in process and on the socket.
func TestRejectedWriteHasNoEffect(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	cfg.Socket = testenv.ShortDir(t) + "/s"
	m := startReady(t, cfg)
	rt := router.New()
	defer rt.Close()
	rt.Put(m)
	time.Sleep(3 * cfg.Election) // rejections right after an election do not count as overload
	for name, c := range map[string]*clientv3.Client{"in process": m.Client(), "slot": rt.Client(), "socket": dial(t, cfg.Socket)} {
		if _, err := c.Put(t.Context(), "k", ""); err != nil {
			t.Fatal(err)
		}
		resume := m.Stall()
		refused := make(chan string, 2000)
		var writers sync.WaitGroup
		for i := range cap(refused) {
			writers.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				if _, err := c.Put(ctx, fmt.Sprint(name, i), ""); errors.Is(err, rpctypes.ErrTooManyRequests) {
					refused <- fmt.Sprint(name, i)
					resume()
				}
			})
		}
		writers.Wait()
		resume()
		close(refused)
		if len(refused) == 0 || !m.Load().Overloaded {
			t.Errorf("%s: a stalled member refused %d writes: %+v", name, len(refused), m.Load())
		}
		eventually(t, "all permits are released", func() bool { return m.Load().Classes[0].Taken == 0 })
		for key := range refused {
			if r, err := m.Client().Get(t.Context(), key); err != nil || r.Count > 0 {
				t.Fatalf("%s was refused: %v, %v", key, r, err)
			}
		}
	}
}

// A leader transfers leadership to a fit member. One that has just yielded is not fit.
func TestUnfitLeaderStepsDown(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ms := startCluster(t, 3)
	leads := func(m *embed.Member) bool { s := m.Status(); return s.Leader == s.ID }
	var yielded []*embed.Member
	for range 2 {
		l := leader(t, ms)
		eventually(t, "leadership is transferred", func() bool {
			l.RequestStepDown("a test asks for it")
			return l.ServePeerRequest("/quorate/fit") == 503 && !leads(l)
		})
		yielded = append(yielded, l)
	}
	last := leader(t, ms)
	if yielded[0] == yielded[1] || last == yielded[0] || last == yielded[1] {
		t.Error("leadership returned to a member that had yielded")
	}

	// Members defragment one at a time.
	unlock, err := last.TryLockDefrag()
	if unlock == nil {
		t.Fatal(err)
	}
	if other, err := yielded[0].TryLockDefrag(); other != nil || err != nil {
		t.Errorf("two members hold the defragmentation lock: %v", err)
	}
	unlock()
	if other, err := yielded[0].TryLockDefrag(); other == nil {
		t.Errorf("the defragmentation lock was not released: %v", err)
	}
}

// A full database rejects writes that add data, and still accepts those that free space.
func TestReserve(t *testing.T) {
	const quota = 8 << 20
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m, err := embed.StartVirtual(t.Context(), embed.Config{Name: "v", Dir: dir, QuotaBytes: quota})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Stop(t.Context())
		<-m.Ready()
		c := m.Client()
		ctx := t.Context()
		value := strings.Repeat("x", 2<<10)
		fill := func(ctx context.Context, prefix string) (n int) {
			for refused := 0; refused < 3 && n < quota>>10; {
				if n%16 == 0 {
					time.Sleep(100 * time.Millisecond)
				}
				if _, err := c.Put(ctx, fmt.Sprint(prefix, n), value); errors.Is(err, rpctypes.ErrNoSpace) {
					refused++
					time.Sleep(time.Second)
				} else if err != nil {
					t.Fatal(err)
				} else {
					n++
				}
			}
			return n
		}
		fill(ctx, "added/")
		if alarms := m.Status().Alarms; len(alarms) != 1 || len(m.Server().Alarms()) > 0 {
			t.Fatalf("the status reports the alarms %q, and etcd %v", alarms, m.Server().Alarms())
		}
		if _, err := c.Put(ctx, "/quorate/v1/members/voters", "3"); err != nil {
			t.Errorf("the cluster's own key: %v", err)
		}
		if n := fill(space.Reserve(ctx), "reserve/"); n < 10 || n > quota/16>>11 || len(m.Server().Alarms()) > 0 {
			t.Errorf("the reserve took %d writes; etcd's alarms are %v", n, m.Server().Alarms())
		}
		if _, err := c.Delete(ctx, "added/1", clientv3.WithPrefix()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		if _, err := c.Put(ctx, "k", value); err != nil || len(m.Status().Alarms) > 0 {
			t.Errorf("after a delete: %v, %+v", err, m.Status())
		}
	})
}

// A mostly empty file is defragmented automatically.
func TestFileShrinks(t *testing.T) {
	testenv.Long(t)
	withVirtualMember(t, func(t *testing.T, m *embed.Member) {
		c, ctx := m.Client(), t.Context()
		for i := range 70 {
			if _, err := c.Put(ctx, fmt.Sprint("old/", i), strings.Repeat("x", 1<<20)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := c.Delete(ctx, "old/", clientv3.WithPrefix()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)
		if s := m.Status(); s.DBSize > 8<<20 {
			t.Errorf("the file has %d bytes, of which %d are in use", s.DBSize, s.DBInUse)
		}
	})
}
