package embed_test

import (
	"context"
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
)

// A former leader that was paused revokes no lease on its own. It still forwards its clients' revocations.
func TestOverdueLeaseOfFormerLeader(t *testing.T) {
	t.Parallel()
	ms := startCluster(t, 3)
	for {
		l := leader(t, ms)
		term, former := l.Status().Term, without(ms, l)[0]
		c := former.Client()
		living, revoked := grant(t, c), grant(t, c)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- former.RevokeOnServer(ctx, int64(living)) }()
		for range 20 { // anything sent earlier reaches the leader before these reads
			if _, err := c.Get(t.Context(), "k"); err != nil {
				t.Fatal(err)
			}
		}
		eventually(t, "a client revokes its lease", func() bool {
			_, err := c.Revoke(t.Context(), revoked)
			return err == nil || errors.Is(err, rpctypes.ErrLeaseNotFound)
		})
		cancel()
		err := <-ended
		r, lookErr := c.TimeToLive(t.Context(), living)
		if lookErr != nil {
			t.Fatal(lookErr)
		}
		if former.Status().Term != term {
			continue // it may have led meanwhile
		}
		if err == nil || r.TTL <= 0 {
			t.Errorf("the former leader revoked a live lease: %v", err)
		}
		return
	}
}

// A re-elected leader revokes no lease that it found expired in an earlier term.
func TestExpiryOfEarlierTerm(t *testing.T) {
	t.Parallel()
	ms := startCluster(t, 3)
	l := leader(t, ms)
	c := l.Client()
	other := without(ms, l)[0]
	before := l.Status().Term
	listed := grant(t, c)
	proposed := grant(t, c)
	overdue := grant(t, c)
	lead := func(m *embed.Member) {
		eventually(t, "the member leads", func() bool {
			now := leader(t, ms)
			return now == m || now.TransferLeadership(t.Context(), m.Status().ID) == nil
		})
	}
	exists := func(id clientv3.LeaseID) bool {
		r, err := c.TimeToLive(t.Context(), id)
		return err != nil || r.TTL > 0
	}
	lead(other)
	l.ListAsExpired(int64(listed))
	lead(l)
	l.ListAsExpired(int64(listed))
	if err := l.RevokeInTerm(before, int64(proposed)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "a lease that expired in this term is revoked", func() bool {
		now := leader(t, ms)
		return now.RevokeInTerm(now.LeaderTerm(), int64(overdue)) == nil && !exists(overdue)
	})
	if !exists(listed) {
		t.Error("a lease listed as expired in an earlier term was revoked")
	}
	if !exists(proposed) {
		t.Error("a revocation of an earlier term has taken effect")
	}
}

func grant(t *testing.T, c *clientv3.Client) clientv3.LeaseID {
	t.Helper()
	var r *clientv3.LeaseGrantResponse
	eventually(t, "a lease is granted", func() (ok bool) {
		var err error
		r, err = c.Grant(t.Context(), 600)
		return err == nil
	})
	return r.ID
}
