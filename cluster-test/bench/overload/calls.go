package overload

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quorate/quorate/recipes"
)

// A call is one use of the cluster. n counts the calls of a flood.
type call func(ctx context.Context, n int64) error

// A kind is what a flood consists of: by our recipes, and by what a user of stock etcd would take.
type kind struct {
	name    string
	callers int // that measure its capacity; each calls again at once
	ours    func(*recipes.Client) call
	stock   func(*clientv3.Client) call // nil if etcd has nothing like it
}

var small, large = strings.Repeat("x", 256), strings.Repeat("x", 64<<10)

var kinds = []kind{
	plain("puts", 128, put(small)),
	plain("large puts", 8, put(large)),
	plain("expiring keys", 64, expiring),
	{"locks", 64, func(c *recipes.Client) call {
		return func(ctx context.Context, n int64) error { return lock(ctx, c, n) }
	}, stockLocks},
	{"sessions", 32, sessions, stockSessions},
	{"items", 128, func(c *recipes.Client) call {
		q := recipes.NewQueue[string](c, "flood")
		return func(ctx context.Context, _ int64) error { _, err := q.Enqueue(ctx, small); return err }
	}, stockItems},
	{"topics", 128, func(c *recipes.Client) call {
		t := recipes.NewTopic[string](c, "flood")
		return func(ctx context.Context, _ int64) error { _, err := t.Publish(ctx, small); return err }
	}, nil},
}

// plain is a kind that needs no recipe.
func plain(name string, callers int, f func(*clientv3.Client) call) kind {
	return kind{name, callers, func(c *recipes.Client) call { return f(c.Etcd()) }, f}
}

var keys = func() (all [500]string) {
	for i := range all {
		all[i] = fmt.Sprint("/flood/", i)
	}
	return all
}()

func key(n int64) string { return keys[n%int64(len(keys))] }

func put(value string) func(*clientv3.Client) call {
	return func(c *clientv3.Client) call {
		return func(ctx context.Context, n int64) error { _, err := c.Put(ctx, key(n), value); return err }
	}
}

func expiring(c *clientv3.Client) call {
	return func(ctx context.Context, n int64) error {
		l, err := c.Grant(ctx, 2)
		if err == nil {
			_, err = c.Put(ctx, key(n), small, clientv3.WithLease(l.ID))
		}
		return err
	}
}

// lock takes a lock that nobody else wants, and releases it. It only tries, since Lock waits out a refusal.
func lock(ctx context.Context, c *recipes.Client, n int64) error {
	h, err := c.Mutex(fmt.Sprint("flood-", n)).TryLock(ctx)
	if err != nil {
		return err
	}
	return h.Release(ctx)
}

// sessions is what one run of a short program does: a new lease, one lock, and the end of the lease.
func sessions(c *recipes.Client) call {
	return func(ctx context.Context, n int64) error {
		own, err := recipes.New(c.Etcd())
		if err != nil {
			return err
		}
		return errors.Join(lock(ctx, own, n), own.Close(ctx))
	}
}

func stockLock(ctx context.Context, s *concurrency.Session, n int64) error {
	m := concurrency.NewMutex(s, fmt.Sprint("/flood/lock/", n))
	if err := m.TryLock(ctx); err != nil {
		return err
	}
	return m.Unlock(ctx)
}

// stockSession is a session of etcd's own. ctx bounds only the wait for its lease.
func stockSession(ctx context.Context, c *clientv3.Client) (*concurrency.Session, error) {
	ttl := int64(recipes.DefaultTTL / time.Second)
	l, err := c.Grant(ctx, ttl)
	if err != nil {
		return nil, err
	}
	return concurrency.NewSession(c, concurrency.WithLease(l.ID), concurrency.WithTTL(int(ttl)))
}

// stockLocks takes locks on one session, and gets another when that is lost, as our client does.
func stockLocks(c *clientv3.Client) call {
	current := make(chan *concurrency.Session, 1)
	current <- nil
	return func(ctx context.Context, n int64) (err error) {
		var s *concurrency.Session
		select {
		case s = <-current:
		case <-ctx.Done():
			return ctx.Err()
		}
		if s == nil || s.Ctx().Err() != nil {
			s, err = stockSession(ctx, c)
		}
		if current <- s; err != nil {
			return err
		}
		return stockLock(ctx, s, n)
	}
}

func stockSessions(c *clientv3.Client) call {
	return func(ctx context.Context, n int64) error {
		s, err := stockSession(ctx, c)
		if err != nil {
			return err
		}
		err = stockLock(ctx, s, n)
		s.Orphan()
		_, revoked := c.Revoke(ctx, s.Lease())
		return errors.Join(err, revoked)
	}
}

// stockItems sends the request of etcd's own queue, whose Enqueue takes no deadline.
func stockItems(c *clientv3.Client) call {
	return func(ctx context.Context, n int64) error {
		name := fmt.Sprint("/flood/queue/", time.Now().UnixNano(), "-", n)
		_, err := c.Txn(ctx).If(clientv3.Compare(clientv3.Version(name), "=", 0)).Then(clientv3.OpPut(name, small)).Commit()
		return err
	}
}
