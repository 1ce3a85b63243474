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

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// A write refused for lack of space has no effect, even if the quota is reached while it is in flight.
func TestQuotaRefuses(t *testing.T) {
	testenv.Long(t)
	t.Run("in process", func(t *testing.T) {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			m, err := embed.StartVirtual(t.Context(), embed.Config{Name: "v", Dir: dir, QuotaBytes: smallQuota})
			if err != nil {
				t.Fatal(err)
			}
			<-m.Ready()
			writeUntilFull(t, m.Client())
			if err := m.Stop(t.Context()); err != nil {
				t.Error(err)
			}
		})
	})
	t.Run("over the socket", func(t *testing.T) {
		for range testenv.Cases(5) { // on a busy machine the file may grow while no write is in flight
			c := fastConfig(t)
			c.Socket, c.QuotaBytes = testenv.ShortDir(t)+"/s", smallQuota/4
			startReady(t, c)
			writeUntilFull(t, dial(t, c.Socket))
		}
	})
}

// A large write raises the alarm for a file with many free pages. The next write is refused before it is sent.
func TestWriteAfterOwnAlarmIsRefused(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m, err := embed.StartVirtual(t.Context(), embed.Config{Name: "v", Dir: dir, QuotaBytes: smallQuota})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Stop(t.Context())
		<-m.Ready()
		db := m.Server().Backend()
		for _, size := range []int{smallQuota - 512<<10, 1, 2, 3, 4, 5} { // later commits free the pages of the first value
			tx := db.BatchTx()
			tx.LockOutsideApply()
			tx.UnsafePut(schema.Meta, []byte("filler"), make([]byte, size))
			tx.Unlock()
			db.ForceCommit()
			synctest.Wait() // until etcd has closed the previous read transaction
		}
		for _, size := range []int{1 << 20, 1} {
			if _, err := m.Client().Put(t.Context(), "k", strings.Repeat("x", size)); !errors.Is(err, rpctypes.ErrNoSpace) {
				t.Errorf("a put of %d bytes returned %v", size, err)
			}
		}
		if len(m.Server().Alarms()) == 0 {
			t.Errorf("no alarm, with %d of %d bytes in use", db.SizeInUse(), db.Size())
		}
	})
}

// A member whose file was full before a partition checks the quota against the raft snapshot that replaces it.
func TestQuotaAfterRaftSnapshot(t *testing.T) {
	testenv.Long(t)
	if raceDetector {
		t.Skip("etcd replaces its alarm list without a lock when it installs a raft snapshot")
	}
	t.Parallel()
	const quota = 1 << 20
	socket := testenv.ShortDir(t) + "/"
	ms := startCluster(t, 3, func(c *embed.Config) {
		c.QuotaBytes, c.Socket = quota, socket+c.Name
		c.EtcdConfig = func(e *embed.EtcdConfig) { e.SnapshotCount, e.SnapshotCatchUpEntries = 50, 10 }
	})
	lead := leader(t, ms)
	at := slices.IndexFunc(ms, func(m *embed.Member) bool { return m != lead })
	isolated, ctx := ms[at], t.Context()
	eventually(t, "its file is full", func() bool {
		for range 50 {
			// Past the reserve, as a write that bypasses admission control does.
			isolated.Server().Put(ctx, &pb.PutRequest{Key: fmt.Append([]byte("k"), time.Now().UnixNano()), Value: make([]byte, 1<<10)})
		}
		if isolated.Server().Backend().Size() >= quota {
			return true
		}
		lead.Client().AlarmDisarm(ctx, &clientv3.AlarmMember{}) // another member raised the alarm first
		return false
	})
	link := func(change func(s *etcdserver.EtcdServer, other types.ID)) {
		for _, m := range without(ms, isolated) {
			change(m.Server(), isolated.Server().MemberID())
			change(isolated.Server(), m.Server().MemberID())
		}
	}
	link((*etcdserver.EtcdServer).CutPeer)
	// Without this ballast the member may defragment to below the quota before the raft snapshot arrives.
	former := isolated.Server().Backend()
	tx := former.BatchTx()
	tx.LockOutsideApply()
	tx.UnsafePut(schema.Meta, []byte("ballast"), make([]byte, quota))
	tx.Unlock()
	former.ForceCommit()
	rest := leader(t, without(ms, isolated)).Client()
	r, err := rest.Delete(ctx, "k", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := rest.Compact(ctx, r.Header.Revision); err != nil { // or writes wait until the history is old enough
		t.Fatal(err)
	}
	for i := range 100 { // more entries than the leader retains
		eventually(t, "writes resume", func() bool { _, err := rest.Put(ctx, "n", fmt.Sprint(i)); return err == nil })
	}
	link((*etcdserver.EtcdServer).MendPeer)
	eventually(t, "the member has installed the raft snapshot", func() bool {
		// Linearizable, or the raft snapshot may still be arriving, and etcd loses what is written meanwhile.
		r, err := isolated.Client().Get(ctx, "n")
		return err == nil && len(r.Kvs) == 1 && string(r.Kvs[0].Value) == "99" && isolated.Server().Backend().Size() < quota
	})
	if size := former.Size(); size < quota {
		t.Fatalf("the former file had only %d bytes, so its size would refuse no write", size)
	}
	for who, c := range map[string]*clientv3.Client{"in process": isolated.Client(), "over the socket": dial(t, socket+fmt.Sprint("m", at))} {
		for what, do := range map[string]func() error{
			"a lease": func() error { _, err := c.Grant(ctx, 60); return err },
			"a key":   func() error { _, err := c.Put(ctx, "n", ""); return err },
		} {
			// The earlier alarm is disarmed automatically, unless a member keeps raising it.
			eventually(t, who+" it gets "+what, func() bool { return do() == nil })
		}
	}
}

const smallQuota = 8 << 20

// writeUntilFull writes from many goroutines until each has been refused.
func writeUntilFull(t *testing.T, c *clientv3.Client) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	value := strings.Repeat("x", 1<<10)
	var writers sync.WaitGroup
	refused := make([]string, 100)
	for w := range refused {
		writers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				key := fmt.Sprintf("%d/%d", w, i)
				if _, err := c.Put(ctx, key, value); errors.Is(err, rpctypes.ErrNoSpace) {
					refused[w] = key
					return
				} else if err != nil { // admission control rejects at once, and virtual time stands still while a writer spins
					time.Sleep(10 * time.Millisecond)
				}
			}
		})
	}
	writers.Wait()
	stored := 0
	for _, key := range refused {
		r, err := c.Get(ctx, key)
		if err != nil {
			t.Fatal(err)
		}
		stored += len(r.Kvs)
	}
	if stored > 0 {
		t.Errorf("%d of %d rejected writes were stored", stored, len(refused))
	}
}
