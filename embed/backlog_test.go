package embed_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/internal/testenv"
)

// Of two followers that apply nothing, only one pauses. The leader refuses writes to protect the other.
func TestOnlyOneFollowerPauses(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const limit = 64 << 10
	ms := startCluster(t, 3)
	for _, m := range ms {
		awaitStart(t, m)
	}
	lead := leader(t, ms)
	a, b := without(ms, lead)[0], without(ms, lead)[1]
	defer a.Stall()()
	defer b.Stall()()
	put := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := lead.Client().Put(ctx, "k", strings.Repeat("x", limit/2))
		return err
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the leader: %+v\nthe followers: %+v\n%+v", lead.Status(), a.Status(), b.Status())
		}
	})
	eventually(t, "one follower pauses", func() bool { _ = put(); return a.LimitBacklog(false, limit) })
	aPaused, bPaused := true, false
	eventually(t, "writes are refused", func() bool {
		// Each member also checks its backlog once a second, with the real limit, and then releases its permit. If that
		// falls between the two calls, the other follower rightly gets the permit, so both retry.
		for round := 1; ; round++ {
			aPaused = a.LimitBacklog(aPaused, limit)
			if bPaused = b.LimitBacklog(bPaused, limit); !aPaused || !bPaused {
				break
			}
			if round == 3 {
				t.Fatal("both followers are paused")
			}
		}
		return errors.Is(put(), rpctypes.ErrTooManyRequests)
	})
	eventually(t, "a lease is granted", func() bool { _, err := lead.Client().Grant(t.Context(), 60); return err == nil })
	if err := lead.Abandon(t.Context()); err != nil {
		t.Fatal(err)
	}
	if bPaused {
		a = b
	}
	eventually(t, "the follower needed for a quorum resumes", func() bool { return !a.LimitBacklog(true, limit) })
}
