package embed_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// Large values do not accumulate in memory, and a member that was offline still gets them all.
func TestLogInMemory(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const limit, size, writes = 1 << 20, 64 << 10, 400
	configs := map[string]embed.Config{}
	ms := startCluster(t, 3, func(c *embed.Config) { configs[c.Name] = *c })
	l := leader(t, ms)
	offline, other := without(ms, l)[0], without(ms, l)[1]
	var name string
	for _, x := range l.Members() {
		if x.ID == offline.Status().ID {
			name = x.Name
		}
	}
	stop(t, offline)
	l.LimitLog(limit)
	other.LimitLog(limit)
	for i := range writes {
		if _, err := l.Client().Put(t.Context(), fmt.Sprint("k", i%40), strings.Repeat("x", size)); err != nil {
			t.Fatal(err)
		}
	}
	if l.LogSize() < limit {
		t.Errorf("%d bytes are retained, want at least %d", l.LogSize(), limit)
	}
	eventually(t, "old entries are dropped from memory", func() bool { return l.LogSize() < limit+101*size }) // etcd's snapshots are 100 entries apart

	offline = start(t, configs[name])
	waitFor(t, "ready", offline.Ready())
	got, err := offline.Client().Get(t.Context(), "k39")
	if err != nil || len(got.Kvs) != 1 || got.Kvs[0].Version != writes/40 {
		t.Errorf("the restarted member has %+v, %v", got, err)
	}
	stop(t, l) // and one of the others can lead
	leader(t, []*embed.Member{offline, other})
}

// putLikeOlderBuild appends a write of that size to the log, even during the alarm.
func putLikeOlderBuild(t *testing.T, m *embed.Member, size int) error {
	_, err := m.Server().Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)})
	return err
}

// The log does not grow during the alarm, so a member may be offline for long without needing a raft snapshot.
func TestAlarmStopsLog(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := t.Context()
	ms := startCluster(t, 3)
	l := leader(t, ms)
	lease, err := l.Client().Grant(ctx, 600)
	if err != nil {
		t.Fatal(err)
	}
	alarm := func(action pb.AlarmRequest_AlarmAction) {
		if _, err := l.Server().Alarm(ctx, &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_CORRUPT}); err != nil {
			t.Fatal(err)
		}
	}
	refused := func(_ any, err error) {
		t.Helper()
		if !errors.Is(err, rpctypes.ErrCorrupt) {
			t.Errorf("a write during the alarm returned %v", err)
		}
	}
	alarm(pb.AlarmRequest_ACTIVATE)
	const key = "refused-by-the-alarm"
	for _, m := range ms {
		eventually(t, "the member has noticed", m.HasCorruptAlarm)
		refused(m.Client().Put(ctx, key, "v"))
		refused(m.Client().Delete(ctx, key))
		refused(nil, m.Propose(ctx, &pb.TxnRequest{}))
		if _, err := m.Client().Txn(ctx).Then(clientv3.OpGet(key)).Commit(); err != nil {
			t.Errorf("a read during the alarm: %v", err)
		}
	}
	refused(nil, l.RevokeInTerm(l.LeaderTerm(), int64(lease.ID)))
	if l.HasInLog(key) {
		t.Error("a refused write is in the log")
	}

	// A member that has not yet applied the alarm's deactivation does not reject writes.
	behind := without(ms, l)[0]
	resume := behind.Stall()
	defer resume()
	if _, err := l.Client().RoleAdd(ctx, "r"); err != nil { // allowed during the alarm; the member stalls on this entry
		t.Fatal(err)
	}
	hung := without(ms, l)[1]
	if _, err := hung.Client().Get(ctx, key); err != nil {
		t.Fatal(err)
	}
	defer hung.Stall()() // it stalls while it disarms the alarm
	alarm(pb.AlarmRequest_DEACTIVATE)
	time.AfterFunc(100*time.Millisecond, resume)
	if _, err := behind.Client().Put(ctx, key, "v"); err != nil {
		t.Errorf("a write after the alarm: %v", err)
	}
	short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	if _, err := hung.Client().Put(short, key, "v"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a write on a member whose disk hangs: %v", err)
	}
}

// Until an operator has chosen a side, no raft snapshot may replace the data of a member that was only offline.
func TestAlarmKeepsLog(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	m := leader(t, startCluster(t, 1, func(c *embed.Config) {
		c.EtcdConfig = func(e *embed.EtcdConfig) { e.SnapshotCatchUpEntries = 10 }
	}))
	const size, writes = 1000, 300
	for _, action := range []pb.AlarmRequest_AlarmAction{pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE} {
		if _, err := m.Server().Alarm(t.Context(), &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_CORRUPT}); err != nil {
			t.Fatal(err)
		}
		alarmed := action == pb.AlarmRequest_ACTIVATE
		eventually(t, "the member has noticed", func() bool { return m.LogCompactionPaused() == alarmed })
		for range writes {
			if err := putLikeOlderBuild(t, m, size); (err != nil) != alarmed {
				t.Fatalf("after %v a put returned %v", action, err)
			}
		}
		if whole := m.LogSize() >= (writes-1)*size; whole != alarmed {
			t.Errorf("after %v the log has %d bytes", action, m.LogSize())
		}
	}
}

func TestAlarmDoublesLogLimit(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	m := leader(t, startCluster(t, 1))
	if _, err := m.Server().Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the member has noticed", m.LogCompactionPaused)
	refused := func(writes, size int) {
		for range writes {
			if err := putLikeOlderBuild(t, m, size); err == nil {
				t.Fatal("a write succeeded during the alarm")
			}
		}
	}
	refused(68, 1<<20)
	refused(101, 1) // the newest 100 entries do not count
	eventually(t, "old entries are dropped", func() bool { return m.LogSize() < 66<<20 })
	if got := m.LogSize() >> 20; got < 62 {
		t.Errorf("%d MiB are retained, want about 64", got)
	}
}
