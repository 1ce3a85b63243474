package embed_test

import (
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
)

func commitOps(t *testing.T, m *embed.Member, ops ...clientv3.Op) (revision int64) {
	t.Helper()
	r, err := m.Client().Txn(t.Context()).Then(ops...).Commit()
	if err != nil {
		t.Fatal(err)
	}
	return r.Header.Revision
}

func onNewLease(t *testing.T, m *embed.Member) clientv3.OpOption {
	l, err := m.Client().Grant(t.Context(), 60)
	if err != nil {
		t.Fatal(err)
	}
	return clientv3.WithLease(l.ID)
}

func TestLastChange(t *testing.T) {
	withVirtualMember(t, func(t *testing.T, m *embed.Member) {
		leased := onNewLease(t, m)
		want := m.Revision()
		for _, tt := range []struct {
			name   string
			op     clientv3.Op
			counts bool
		}{
			{"a lock", clientv3.OpPut("lock", "", leased), false},
			{"a put", clientv3.OpPut("k", ""), true},
			{"a new value of the lock", clientv3.OpPut("lock", "v", leased), false},
			{"the lock's release", clientv3.OpDelete("lock"), false},
			{"a key gets a lease", clientv3.OpPut("k", "", leased), true},
			{"a key loses its lease", clientv3.OpPut("k", ""), true},
			{"a delete", clientv3.OpDelete("k"), true},
			{"a schedule's record", clientv3.OpPut("/quorate/v1/sched/tidy/last", ""), false},
			{"a schedule's run", clientv3.OpPut("/quorate/v1/queue/schedule%2Ftidy/q/i/1", ""), false},
			{"a schedule's pause", clientv3.OpPut("/quorate/v1/queue/schedule%2Ftidy/q/paused", ""), true},
			{"an item of a queue", clientv3.OpPut("/quorate/v1/queue/schedules/q/i/1", ""), true},
			{"the note of a copy", clientv3.OpPut("/quorate/v1/sys/copied", ""), false},
		} {
			rev := commitOps(t, m, clientv3.OpPut("beside", "", leased), tt.op)
			commitOps(t, m, clientv3.OpDelete("beside"))
			if tt.counts {
				want = rev
			}
			if got := m.LastChange(); got != want {
				t.Fatalf("%s at revision %d: the last change is %d, want %d", tt.name, rev, got, want)
			}
		}
	})
}

// A compaction leaves no trace of a delete, so what remains of its revision proves nothing.
func TestLastChangeAfterCompaction(t *testing.T) {
	withVirtualMember(t, func(t *testing.T, m *embed.Member) {
		leased := onNewLease(t, m)
		commitOps(t, m, clientv3.OpPut("k", ""))
		deleted := commitOps(t, m, clientv3.OpDelete("k"), clientv3.OpPut("a", "", leased))
		newest := commitOps(t, m, clientv3.OpPut("b", "", leased))
		if _, err := m.Client().Compact(t.Context(), newest, clientv3.WithCompactPhysical()); err != nil {
			t.Fatal(err)
		}
		if got := m.LastChange(); got != deleted {
			t.Errorf("the last change is %d, want %d", got, deleted)
		}
	})
}

// A burst of locks neither makes a snapshot due nor hides a change, wherever the batches end.
func TestLastChangeBehindLocks(t *testing.T) {
	withVirtualMember(t, func(t *testing.T, m *embed.Member) {
		leased := onNewLease(t, m)
		for _, burst := range []struct{ rounds, keys int }{{1, 1}, {15, 1}, {16, 1}, {100, 1}, {60, 120}} {
			var puts []clientv3.Op
			for i := range burst.keys {
				puts = append(puts, clientv3.OpPut(fmt.Sprint("lock/", i), "", leased))
			}
			commitOps(t, m, clientv3.OpPut("k", ""))
			want := commitOps(t, m, clientv3.OpDelete("k"))
			for range burst.rounds {
				commitOps(t, m, puts...)
				commitOps(t, m, clientv3.OpDelete("lock/", clientv3.WithPrefix()))
			}
			if got := m.LastChange(); got != want {
				t.Errorf("after %+v the last change is %d, want %d", burst, got, want)
			}
		}
	})
}
