package embed_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/space"
)

// After the quota was reached, deleting keys is enough, as Status advises the operator.
func TestVirtualQuota(t *testing.T) {
	const quota = 16 << 20
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m, err := embed.StartVirtual(t.Context(), embed.Config{Name: "v", Dir: dir, QuotaBytes: quota})
		if err != nil {
			t.Fatal(err)
		}
		<-m.Ready()
		c := m.Client()
		ctx := t.Context()
		value := strings.Repeat("x", 256<<10)
		n := 0
		for ; !errors.Is(err, rpctypes.ErrNoSpace) && n < 100; n++ { // the previous write's outcome may be unknown
			_, err = c.Put(ctx, fmt.Sprint("k", n), value)
			time.Sleep(100 * time.Millisecond) // the size is sampled at this interval
		}
		if !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Fatalf("after %d values: %v", n, err)
		}
		for i := range n / 2 {
			if _, err := c.Delete(ctx, fmt.Sprint("k", i)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(15 * time.Second)
		if st := m.Status(); st.DBSize >= quota || len(st.Alarms) > 0 {
			t.Errorf("half was deleted: %+v", st)
		}
		if _, err := c.Put(ctx, "k", value); err != nil {
			t.Error(err)
		}
		if r, err := c.Get(ctx, fmt.Sprint("k", n-3)); err != nil || len(r.Kvs) != 1 {
			t.Errorf("get of a remaining key: %v, %v", r, err)
		}
		if err := m.Stop(ctx); err != nil {
			t.Error(err)
		}
	})
}

// A compaction copies pages that hold both large values and old revisions, so the file outgrows the quota.
func TestReserveOutlastsCompaction(t *testing.T) {
	const quota = 16 << 20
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
		s := m.Server()
		for i := 0; s.Backend().SizeInUse() < quota/8*7; i++ {
			if _, err := c.Txn(ctx).Then(clientv3.OpPut(fmt.Sprint("k", i), strings.Repeat("x", 15<<10)), clientv3.OpPut("counter", "")).Commit(); err != nil {
				t.Fatal(err)
			}
			if i%16 == 0 {
				s.KV().Commit()
			}
		}
		if _, err := c.Compact(ctx, s.KV().Rev(), clientv3.WithCompactPhysical()); err != nil {
			t.Fatal(err)
		}
		s.KV().Commit()
		if _, err := c.Put(space.Reserve(ctx), "lock", ""); !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Fatalf("the file has only %d bytes: %v", s.Backend().Size(), err)
		}
		time.Sleep(10 * time.Second)
		if _, err := c.Put(space.Reserve(ctx), "lock", ""); err != nil {
			t.Errorf("%v, with %+v", err, m.Status())
		}
	})
}

// A raft snapshot waits for a running defragmentation, like every user of the server's backend. If the defragmented
// file were renamed after the snapshot, the next start would find the old data.
func TestDefragExcludesRaftSnapshots(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	cfg.QuotaBytes = 16 << 20
	m := startReady(t, cfg)
	c := m.Client()
	ctx := t.Context()
	s := m.Server()
	for i := 0; s.Backend().Size() <= cfg.QuotaBytes/8*7; i++ {
		if _, err := c.Put(ctx, fmt.Sprint("k", i), strings.Repeat("x", 64<<10)); err != nil {
			t.Fatal(err)
		}
		s.KV().Commit()
	}
	gone, err := c.Delete(ctx, "k", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Compact(ctx, gone.Header.Revision, clientv3.WithCompactPhysical()); err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
		t.Fatal(err)
	}
	eventually(t, "the size in use drops", func() bool {
		s.KV().Commit()
		return s.Backend().SizeInUse() < cfg.QuotaBytes/2
	})

	reader := s.Backend().Snapshot() // an open reader delays the file's replacement
	if _, err := s.Alarm(ctx, &pb.AlarmRequest{MemberID: m.Status().ID, Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "defragmentation starts", func() bool {
		temp, _ := filepath.Glob(filepath.Join(cfg.Dir, "member", "snap", "db.tmp.*"))
		return len(temp) > 0
	})
	returned := make(chan struct{})
	go func() { s.Backend(); close(returned) }()
	select {
	case <-returned:
		t.Error("Backend returned during defragmentation")
	case <-time.After(time.Second):
	}
	reader.Close()
	waitFor(t, "the database", returned)
	eventually(t, "writes resume", func() bool { _, err := c.Put(ctx, "k", "v"); return err == nil })
}
