package embed_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/tableform"
)

// restoreSnapshot creates a member directory from a snapshot.
func restoreSnapshot(t *testing.T, c embed.Config, file string, at int64) embed.Config {
	t.Helper()
	c.Dir = filepath.Join(t.TempDir(), "next")
	if err := memberdir.ImportSnapshot(t.Context(), c.Dir, file); err != nil {
		t.Fatal(err)
	}
	cluster, member, err := embed.Refound(c, filepath.Join(c.Dir, "member", "wal"), at)
	if err != nil {
		t.Fatal(err)
	}
	if d, err := embed.Inspect(c); err != nil || d.ClusterID != cluster || d.MemberID != member {
		t.Errorf("Refound returned %x and %x, but Inspect returned %+v, %v", cluster, member, d, err)
	}
	return c
}

// The idempotency keys of queues and topics survive a take-over, unless their lease has other keys too.
func TestRefoundKeepsIDs(t *testing.T) {
	t.Parallel()
	c := fastConfig(t)
	m := startReady(t, c)
	ids := []string{"/quorate/v1/cond/c/id/1", "/quorate/v1/queue/a%2Fb/id/1", "/quorate/v1/queue/q/removed/1", "/quorate/v1/topic/t/id/1"}
	for _, keys := range [][]string{ids, {"/quorate/v1/queue/q/id/2", "lock"}, {"/quorate/v1/queue/id/q/c/1.1"}, nil} {
		lease := onNewLease(t, m)
		for _, key := range keys {
			commitOps(t, m, clientv3.OpPut(key, "", lease))
		}
	}
	file := filepath.Join(t.TempDir(), "s.db")
	if _, err := m.SaveSnapshot(t.Context(), file); err != nil {
		t.Fatal(err)
	}
	at := memberdir.NextRevision(m.Revision(), time.Now())
	stop(t, m)

	client := startReady(t, restoreSnapshot(t, c, file, at)).Client()
	stored := func() (keys []string) {
		all, err := client.Get(t.Context(), "", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		for _, kv := range all.Kvs {
			if string(kv.Key) != tableform.ReplacedKey {
				keys = append(keys, string(kv.Key))
			}
		}
		return keys
	}
	if got := stored(); !slices.Equal(got, ids) {
		t.Errorf("the keys are %q, want %q", got, ids)
	}
	leases, err := client.Leases(t.Context())
	if err != nil || len(leases.Leases) != 1 {
		t.Fatalf("the leases are %v, %v", leases, err)
	}
	if _, err := client.Revoke(t.Context(), leases.Leases[0].ID); err != nil || stored() != nil {
		t.Errorf("%q outlast their lease: %v", stored(), err)
	}
}

// Rows and outcomes survive with their leases, unless a lease lacks its data mark, or has a lock.
func TestRefoundKeepsRows(t *testing.T) {
	t.Parallel()
	c := fastConfig(t)
	m := startReady(t, c)
	const mark, owner = "/quorate/v1/sys/ttl/ID.data", "/quorate/v1/app/shop/lease/ID"
	want := []string{tableform.ReplacedKey, "/quorate/app/shop/" + tableform.ReplacedKey}
	for i, keys := range [][]string{
		{mark, "tokens/a", "tokens/b"},
		{mark, owner, "/quorate/app/shop/tokens/a"},
		{mark, "/quorate/v1/queue/q/outcome/1"},
		{mark, owner, "/quorate/app/shop//quorate/v1/queue/q/outcome/1"},
		{mark},
		{mark, owner},
		{mark, "tokens/c", "/quorate/v1/lock/m/ID.1"},
		{"/quorate/v1/sys/ttl/ID", "tokens/d"},
	} {
		lease, err := m.Client().Grant(t.Context(), 600)
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range keys {
			key = strings.ReplaceAll(key, "ID", fmt.Sprintf("%x", lease.ID))
			commitOps(t, m, clientv3.OpPut(key, "", clientv3.WithLease(lease.ID)))
			if i < 4 {
				want = append(want, key)
			}
		}
	}
	file := filepath.Join(t.TempDir(), "s.db")
	if _, err := m.SaveSnapshot(t.Context(), file); err != nil {
		t.Fatal(err)
	}
	at := memberdir.NextRevision(m.Revision(), time.Now())
	stop(t, m)

	client := startReady(t, restoreSnapshot(t, c, file, at)).Client()
	all, err := client.Get(t.Context(), "", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, kv := range all.Kvs {
		got = append(got, string(kv.Key))
	}
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("the keys are %q, want %q", got, want)
	}
	if leases, err := client.Leases(t.Context()); err != nil || len(leases.Leases) != 4 {
		t.Errorf("the leases are %v, %v", leases, err)
	}
}

func TestRefound(t *testing.T) {
	t.Parallel()
	c := fastConfig(t)
	m := startReady(t, c)
	ctx := t.Context()
	put := func(m *embed.Member, key string, opts ...clientv3.OpOption) int64 {
		t.Helper()
		r, err := m.Client().Put(ctx, key, "v", opts...)
		if err != nil {
			t.Fatal(err)
		}
		return r.Header.Revision
	}
	for i := range 100 {
		put(m, fmt.Sprint("k", i))
	}
	lease, err := m.Client().Grant(ctx, 600)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 20 {
		put(m, fmt.Sprint("held", i), clientv3.WithLease(lease.ID))
	}
	put(m, "held3") // detaches the key from its lease
	if _, err := m.Client().Delete(ctx, "held4"); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "s.db")
	if _, err := m.SaveSnapshot(ctx, file); err != nil {
		t.Fatal(err)
	}
	last := put(m, "later")
	was := m.Status()
	stop(t, m)

	at := memberdir.NextRevision(last, time.Now())
	c = restoreSnapshot(t, c, file, at)
	for _, phase := range []string{"at once", "after a restart"} {
		m = startReady(t, c)
		if now := m.Status(); now.ClusterID == was.ClusterID || now.ID == was.ID {
			t.Errorf("%s: it has the old IDs, %x and %x", phase, now.ClusterID, now.ID)
		}
		r, err := m.Client().Get(ctx, "", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		if r.Count != 102 || r.Header.Revision < at {
			t.Errorf("%s: %d keys at revision %d, want 100, held3 and the mark of the restore from %d on", phase, r.Count, r.Header.Revision, at)
		}
		if _, err := m.Client().KeepAliveOnce(ctx, lease.ID); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			t.Errorf("%s: the old lease: %v", phase, err)
		}
		if w := <-m.Client().Watch(ctx, "k", clientv3.WithRev(last+1)); !errors.Is(w.Err(), rpctypes.ErrCompacted) {
			t.Errorf("%s: a watch of an old revision received %+v", phase, w)
		}
		if phase == "at once" {
			stop(t, m)
		}
	}
	if fence := put(m, "held5"); fence <= last {
		t.Errorf("the fence %d came after %d", fence, last)
	}
	if _, err := m.Client().Delete(ctx, "held5"); err != nil {
		t.Fatal(err)
	}

	// A joining member receives the database.
	j := fastConfig(t)
	j.Name, j.InitialCluster = "copy", map[string]string{c.Name: c.PeerURL, "copy": j.PeerURL}
	j.EtcdConfig = func(e *embed.EtcdConfig) { e.ClusterState = "existing" }
	if _, err := m.Client().MemberAddAsLearner(ctx, []string{j.PeerURL}); err != nil {
		t.Fatal(err)
	}
	joined := start(t, j)
	eventually(t, "the learner has all keys", func() bool {
		r, err := joined.Client().Get(ctx, "", clientv3.WithPrefix(), clientv3.WithSerializable(), clientv3.WithCountOnly())
		return err == nil && r.Count == 102
	})
	one, err := m.Client().HashKV(ctx, "", 0)
	if err != nil {
		t.Fatal(err)
	}
	two, err := joined.Client().HashKV(ctx, "", 0)
	if err != nil || one.Hash != two.Hash {
		t.Errorf("hashes %x and %x, %v", one.Hash, two.Hash, err)
	}
}

// A retained directory has every acknowledged write, though many are only in its WAL.
func TestTakeRetained(t *testing.T) {
	t.Parallel()
	for _, apart := range []bool{false, true} {
		t.Run(fmt.Sprint("log apart ", apart), func(t *testing.T) {
			c := fastConfig(t)
			if apart {
				c.WALDir = t.TempDir()
			}
			m := startReady(t, c)
			ctx := t.Context()
			if _, err := m.Client().Put(ctx, "early", "v"); err != nil {
				t.Fatal(err)
			}
			var early bytes.Buffer
			if err := m.SendSnapshot(ctx, &early); err != nil {
				t.Fatal(err)
			}
			for i := range 300 {
				if _, err := m.Client().Put(ctx, fmt.Sprint("k", i), "v"); err != nil {
					t.Fatal(err)
				}
			}
			stop(t, m)
			// After a kill the database lags behind the WAL.
			db := filepath.Join(c.Dir, "member", "snap", "db")
			if err := os.WriteFile(db, early.Bytes()[:early.Len()-32], 0o600); err != nil {
				t.Fatal(err)
			}
			retained := memberdir.Retained{Dir: c.Dir}
			if apart {
				retained.Log = filepath.Join(c.WALDir, "wal")
			}
			next := c
			next.Dir, next.WALDir = filepath.Join(t.TempDir(), "next"), ""
			if err := embed.TakeRetained(ctx, next.Dir, retained); err != nil {
				t.Fatal(err)
			}
			if b, err := os.ReadFile(db); err != nil || !bytes.Equal(b, early.Bytes()[:early.Len()-32]) {
				t.Error("the retained database was modified:", err)
			}
			at := memberdir.NextRevision(400, time.Now())
			if _, _, err := embed.Refound(next, filepath.Join(next.Dir, "member", "wal"), at); err != nil {
				t.Fatal(err)
			}
			if rest, err := memberdir.RevisionAtRest(next.Dir); err != nil || rest != at {
				t.Errorf("want revision %d, got %d, %v", at, rest, err)
			}
			m = startReady(t, next)
			r, err := m.Client().Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
			if err != nil || r.Count != 302 { // one is the mark of the restore
				t.Errorf("%d of 301 writes are there, %v", r.Count-1, err)
			}
		})
	}
}

// A WAL may end exactly at a raft snapshot. Here every second entry triggers one. The cluster has two voters, since a
// sole voter would elect itself and apply further entries.
func TestTakeRetainedAtSnapshot(t *testing.T) {
	t.Parallel()
	for puts := range 2 {
		var dir string
		ms := startCluster(t, 2, func(c *embed.Config) {
			dir, c.EtcdConfig = c.Dir, func(e *embed.EtcdConfig) { e.SnapshotCount = 1 }
		})
		put := func() {
			if _, err := ms[1].Client().Put(t.Context(), "k", "v"); err != nil {
				t.Fatal(err)
			}
		}
		for range 20 { // until the last entry has made a snapshot
			put()
			time.Sleep(20 * time.Millisecond)
			if made, _ := filepath.Glob(filepath.Join(dir, "member", "snap", fmt.Sprintf("*-%016x.snap", ms[1].Status().Applied))); made != nil {
				break
			}
		}
		for range puts {
			put()
		}
		for _, m := range slices.Backward(ms) { // Stop would transfer leadership, which adds an entry
			if err := m.Abandon(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if err := embed.TakeRetained(t.Context(), filepath.Join(t.TempDir(), "next"), memberdir.Retained{Dir: dir}); err != nil {
			t.Fatal(err)
		}
	}
}

// Single-board computers give a process 512 GiB of address space, and systemd may allow less. Importing retained data
// must work in 8 GiB, which is more than the program and a small database need.
func TestTakeRetainedInLittleSpace(t *testing.T) {
	t.Parallel()
	if raceDetector {
		t.Skip("the race detector reserves terabytes")
	}
	if runtime.GOOS != "linux" {
		t.Skip("ulimit -v requires Linux")
	}
	out, err := exec.CommandContext(t.Context(), "sh", "-c", `ulimit -v 8388608 && exec "$0" -test.v -test.run '^TestTakeRetained$'`, os.Args[0]).CombinedOutput()
	if err != nil || !bytes.Contains(out, []byte("--- PASS: TestTakeRetained ")) {
		t.Errorf("%v: %s", err, out)
	}
}

func TestNextRevision(t *testing.T) {
	now := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	first := memberdir.NextRevision(1000, now)
	for what, next := range map[string]int64{
		"again in the same second": memberdir.NextRevision(first+5, now),
		"a minute later":           memberdir.NextRevision(first+5, now.Add(time.Minute)),
		"with a clock set back":    memberdir.NextRevision(first+5, now.Add(-24*time.Hour)),
		"without a clock":          memberdir.NextRevision(first+5, time.Unix(0, 0)),
	} {
		if next <= first+5 || next > 1<<53 { // the limit of exact integers in JSON
			t.Errorf("%s: %d after %d", what, next, first+5)
		}
	}
	if other := memberdir.NextRevision(1001, now.Add(time.Second)); other <= first+1000 {
		t.Errorf("another replica resumes at %d, too close to %d", other, first)
	}
}

// The files of a killed member show the possible holders, though the last 100 ms are only in the WAL.
func TestReadHolders(t *testing.T) {
	t.Parallel()
	c := fastConfig(t)
	m := startReady(t, c)
	ctx, cl := t.Context(), m.Client()
	lease := func(ttl int64) clientv3.LeaseID {
		t.Helper()
		l, err := cl.Grant(ctx, ttl)
		if err != nil {
			t.Fatal(err)
		}
		return l.ID
	}
	put := func(key string, id clientv3.LeaseID) clientv3.Op {
		return clientv3.OpPut(key, "v", clientv3.WithLease(id))
	}
	do := func(ops ...clientv3.Op) {
		t.Helper()
		for _, op := range ops {
			if _, err := cl.Do(ctx, op); err != nil {
				t.Fatal(err)
			}
		}
	}
	txn := func(ops ...clientv3.Op) clientv3.Op { return clientv3.OpTxn(nil, ops, nil) }
	// The longest leases come last, so each step must report its own TTL.
	before := lease(600)
	do(put("before", before), put("not asked about", lease(900)))
	var early bytes.Buffer
	if err := m.SendSnapshot(ctx, &early); err != nil {
		t.Fatal(err)
	}
	db := filepath.Join(c.Dir, "member", "snap", "db")
	filter := func(key []byte, _ int64, _ time.Duration) bool { return !bytes.HasPrefix(key, []byte("not")) }
	at := func(what string, want time.Duration, intact bool) {
		t.Helper()
		got, err := memberdir.ReadHolders(memberdir.Retained{Dir: c.Dir}, filter)
		if got.Held != want || (err == nil) != intact {
			t.Errorf("%s: held for %v, want %v; %v", what, got.Held, want, err)
		}
	}
	for _, step := range []struct {
		what string
		ops  []clientv3.Op
		want time.Duration
	}{
		{"a lock that the database has", nil, 600},
		{"it is released", []clientv3.Op{clientv3.OpDelete("before")}, 0},
		{"one in a transaction", []clientv3.Op{txn(put("lock", lease(100)))}, 100},
		{"one in a transaction in a transaction", []clientv3.Op{txn(txn(put("lock/2", lease(200))))}, 200},
		{"a plain put", []clientv3.Op{put("lock/3", lease(300))}, 300},
		{"the value is changed, and the lease stays", []clientv3.Op{clientv3.OpPut("lock/3", "w", clientv3.WithIgnoreLease())}, 300},
		{"the key has no lease any more", []clientv3.Op{clientv3.OpPut("lock/3", "w")}, 200},
		{"all below it are deleted", []clientv3.Op{clientv3.OpDelete("lock/", clientv3.WithPrefix())}, 100},
	} {
		do(step.ops...)
		stop(t, m)
		end, err := memberdir.RevisionAtRest(c.Dir)
		if err != nil {
			t.Fatal(err)
		}
		intact, err := os.ReadFile(db)
		if err != nil {
			t.Fatal(err)
		}
		at(step.what, step.want*time.Second, true)
		if err := os.WriteFile(db, early.Bytes()[:early.Len()-32], 0o600); err != nil {
			t.Fatal(err)
		}
		at(step.what+", after a kill", step.want*time.Second, true)
		if rest, _ := memberdir.ReadHolders(memberdir.Retained{Dir: c.Dir}, filter); rest.Revision < end {
			t.Errorf("%s: clients saw revision %d, but ReadHolders reports %d", step.what, end, rest.Revision)
		}
		if err := os.WriteFile(db, intact, 0o600); err != nil {
			t.Fatal(err)
		}
		m = startReady(t, c)
		cl = m.Client()
	}
	if _, err := cl.Revoke(ctx, before); err != nil {
		t.Fatal(err)
	}
	do(put("lock/4", lease(400)))
	stop(t, m)
	if err := os.WriteFile(db, []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	at("the WAL of a corrupt database", 400*time.Second, false)
	if err := os.Remove(db); err != nil {
		t.Fatal(err)
	}
	at("the WAL of a missing database", 400*time.Second, false)
	if err := os.RemoveAll(c.Dir); err != nil {
		t.Fatal(err)
	}
	if _, err := memberdir.ReadHolders(memberdir.Retained{Dir: c.Dir}, filter); !errors.Is(err, fs.ErrNotExist) {
		t.Error("without any data:", err)
	}
}
