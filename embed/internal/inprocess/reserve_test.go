package inprocess

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A write counts until a commit that follows it, even if another commit or much time lies between its admission and
// its return. Otherwise the next large write takes the reserve.
func TestLedgerCountsWriteUntilItsCommit(t *testing.T) {
	const cost, unobserved = 1 << 20, "a commit that no admission has seen"
	for name, meanwhile := range map[string]func(*Sizes){
		"a commit": func(s *Sizes) { s.InUse += 4096 },
		unobserved: func(s *Sizes) { s.InUse += 4096 },
		"a delay":  func(*Sizes) { time.Sleep(2 * maxCommitLag) },
	} {
		synctest.Test(t, func(t *testing.T) {
			var l ledger
			s := Sizes{File: 21 << 20, InUse: 21 << 20, Quota: 24 << 20} // there is space for one write
			admit := func() (fits bool, done func()) {
				ctx, cancel := context.WithTimeout(t.Context(), maxCommitLag/3)
				defer cancel()
				fits, done, _ = l.admit(ctx, false, cost, func() Sizes { return s })
				return fits, done
			}
			fits, done := admit()
			if !fits {
				t.Fatal("the first write does not fit")
			}
			meanwhile(&s)
			if name != unobserved {
				if fits, _ := admit(); fits {
					t.Fatalf("after %s, a write fits beside the one in flight", name)
				}
			}
			done()
			if fits, _ := admit(); fits {
				t.Fatalf("after %s, a write fits beside the uncommitted one", name)
			}
			s.InUse -= 8192 // the commit shows that it took no space
			if fits, _ := admit(); !fits {
				t.Errorf("after %s, the write still counts when it is committed", name)
			}
		})
	}
}
