//go:build full

package files

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDecide(t *testing.T) {
	t.Parallel()
	for n := range 6 * 6 * 6 * 8 {
		tl, copies := replicaCount{complete: n % 6, pending: n / 6 % 6, failed: n / 36 % 6}, n/216
		switch v := tl.decide(copies); {
		case v == verdictCommit && tl.complete < 2 && tl != replicaCount{complete: 1}:
			t.Errorf("%+v: it commits without a second copy", tl)
		case v == verdictCommit && tl.complete < copies && tl.pending > 0:
			t.Errorf("%+v: it commits before %d have it", tl, copies)
		case v == verdictWait && (tl.pending == 0 || tl.complete >= max(copies, 2)):
			t.Errorf("%+v, %d copies: it waits for nothing", tl, copies)
		case v == verdictFail && (tl.pending > 0 || tl.complete >= 2 || tl == replicaCount{complete: 1}):
			t.Errorf("%+v, %d copies: it fails, and need not", tl, copies)
		}
	}
}

func TestBusy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		revision, member := int64(1000), true
		b := &loadDetector{revision: func() (int64, bool) { return revision, member }}
		after := func(want bool, what string, others, own int64) {
			t.Helper()
			for range 200 {
				time.Sleep(10 * time.Millisecond)
				revision += others + own
				b.own.Add(own)
				b.isBusy()
			}
			if b.isBusy() != want {
				t.Errorf("busy is %t with %s", !want, what)
			}
		}
		after(false, "no writes", 0, 0)
		after(false, "the writes of files", 0, 3)
		after(true, "the writes of others", 1, 0)
		after(false, "no writes any more", 0, 0)
		member = false
		after(false, "no member", 1, 0)
	})
}
