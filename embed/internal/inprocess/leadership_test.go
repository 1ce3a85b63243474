package inprocess

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// deposed loses every write, and its leadership with it.
type deposed struct {
	pb.KVClient
	Caller
}

func (d deposed) Put(ctx context.Context, _ *pb.PutRequest, _ ...grpc.CallOption) (*pb.PutResponse, error) {
	d.Leaderships.next(d.Life).end(rpctypes.ErrGRPCTimeoutDueToLeaderFail)
	<-ctx.Done()
	return nil, ctx.Err()
}

// A write whose leader is deposed ends with its leadership.
func TestWriteEndsWithItsReign(t *testing.T) {
	c := Caller{Life: t.Context(), Leaderships: newLeaderships(t.Context())}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	kv := &retryKV{KVClient: deposed{Caller: c}, Caller: c, admission: &admission{}}
	if _, err := kv.Put(ctx, &pb.PutRequest{}); !errors.Is(err, rpctypes.ErrGRPCTimeoutDueToLeaderFail) {
		t.Errorf("it ended with %v", err)
	}
}

// What a dead leader had is given up soon after there is another one; what was begun since
// then, or belongs to a leader that lives after all, has its time.
func TestReignOfTheDeadEndsSooner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const grace = time.Second
		ends := func(r *leaderships, next uint64) func(context.Context) time.Duration {
			began := time.Now()
			go end(t.Context(), grace, next, r.next(t.Context()), r.takeOrphaned())
			return func(ctx context.Context) time.Duration { <-ctx.Done(); return time.Since(began) }
		}
		for _, c := range []struct {
			next uint64
			had  time.Duration
		}{{2, grace / 250}, {1, grace}} {
			r := newLeaderships(t.Context())
			had := r.now.Load().ctx
			r.Doom(1)
			r.Orphan(t.Context())
			r.Orphan(t.Context()) // begins no other
			since := r.now.Load().ctx
			took := ends(r, c.next)
			if d := took(had); d != c.had {
				t.Errorf("%d leads after 1: what 1 had ends after %v, not %v", c.next, d, c.had)
			}
			if !errors.Is(context.Cause(had), rpctypes.ErrGRPCTimeoutDueToLeaderFail) {
				t.Errorf("it ends with %v", context.Cause(had))
			}
			if d := took(since); d != grace {
				t.Errorf("%d leads after 1: what was begun since ends after %v, not %v", c.next, d, grace)
			}
		}
	})
}

// The next leader may be known before this member has begun a leadership for the time without one.
func TestReignOfTheDeadEndsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLeaderships(t.Context())
		r.Doom(1)
		began, old, dead := time.Now(), r.next(t.Context()), r.takeOrphaned()
		now := r.now.Load()
		r.Orphan(t.Context())
		if r.now.Load() != now {
			t.Error("the reign of the next leader was replaced")
		}
		go end(t.Context(), time.Second, 2, old, dead)
		if <-old.ctx.Done(); time.Since(began) != time.Second/250 {
			t.Errorf("it ends after %v", time.Since(began))
		}
	})
}
