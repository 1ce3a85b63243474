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
	const most = 64 << 10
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
		_, err := lead.Client().Put(ctx, "k", strings.Repeat("x", most/2))
		return err
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the leader: %+v\nthe followers: %+v\n%+v", lead.Status(), a.Status(), b.Status())
		}
	})
	eventually(t, "one follower stops listening", func() bool { _ = put(); return a.LimitBacklog(false, most) })
	eventually(t, "writes are refused", func() bool {
		// Each member also looks at its backlog once a second, with the real limit, and then gives its permission back.
		// If that falls between the two calls, the other follower rightly gets the permission. So both ask again.
		for round := 1; a.LimitBacklog(true, most) && b.LimitBacklog(false, most); round++ {
			if round == 3 {
				t.Fatal("both followers have stopped listening")
			}
		}
		return errors.Is(put(), rpctypes.ErrTooManyRequests)
	})
	eventually(t, "a lease is granted", func() bool { _, err := lead.Client().Grant(t.Context(), 60); return err == nil })
	if err := lead.Abandon(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the follower that is needed listens again", func() bool { return !a.LimitBacklog(true, most) })
}
