package embed_test

import (
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/tableform"
)

// A restored member starts before its compaction, and a member that joins it starts after that. Both must store the
// same record at the next put of each key that was written offline.
func TestOfflinePutsContinueTheirKeys(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := fastConfig(t)
	c.Governed = refuseRemoval
	m := startReady(t, c)
	versions := map[string]int64{"raised": 5, "deleted": 3, "created again": 4, "new": 3, "gate": 3, tableform.ReplacedKey: 3}
	for _, op := range []clientv3.Op{
		clientv3.OpPut("raised", ""), clientv3.OpPut("raised", ""),
		clientv3.OpPut("deleted", ""), clientv3.OpDelete("deleted"),
		clientv3.OpPut("created again", ""), clientv3.OpDelete("created again"), clientv3.OpPut("created again", ""),
		clientv3.OpPut("gate", ""), clientv3.OpPut(tableform.ReplacedKey, ""),
	} {
		commitOps(t, m, op)
	}
	file := filepath.Join(t.TempDir(), "s.db")
	if _, err := m.SaveSnapshot(t.Context(), file); err != nil {
		t.Fatal(err)
	}
	stop(t, m)

	c.Dir = filepath.Join(t.TempDir(), "next")
	dir := memberdir.Dir{Data: c.Dir}
	check(memberdir.ImportSnapshot(t.Context(), c.Dir, file))
	for _, key := range []string{"raised", "deleted", "created again", "new"} {
		check(dir.RaiseKeys(memberdir.Raise{Key: key, By: 2}))
	}
	_, _, err := embed.Refound(c, dir.WAL(), memberdir.NextRevision(100, time.Now()))
	check(err)
	check(dir.NoteRestored(""))
	check(dir.ForgetRestored("gate"))
	restored := startReady(t, c)
	if _, err := restored.Client().Compact(t.Context(), commitOps(t, restored, clientv3.OpPut("other", "")), clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
	second := fastConfig(t)
	second.Name, second.RaftID, second.Governed, second.InitialCluster = "second", 0x100000003039, refuseRemoval, urls(t, restored)
	check(restored.Admit(t.Context(), embed.MemberInfo{ID: second.RaftID, Name: second.Name, PeerURLs: []string{second.PeerURL}}))
	second.InitialCluster[second.Name] = second.PeerURL
	joined := start(t, second)

	for key, version := range versions {
		revision := commitOps(t, restored, clientv3.OpPut(key, "later"))
		var sums [2]uint64
		for i, m := range []*embed.Member{restored, joined} {
			eventually(t, "the member has the put", func() bool { return m.Revision() >= revision })
			found, err := m.Check(t.Context(), revision)
			check(err)
			sums[i] = found.Sum
			if r, err := m.Client().Get(t.Context(), key, clientv3.WithSerializable()); err != nil || r.Kvs[0].Version != version {
				t.Errorf("member %d has %v, want version %d: %v", i, r, version, err)
			}
		}
		if sums[0] != sums[1] {
			t.Fatalf("the members differ after a put of %q", key)
		}
	}
}
