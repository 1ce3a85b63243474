package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	lockNames   = 40 // for those who hold for a moment
	lockClients = 10 // in each process
	longClients = 2  // of them, who hold for long
	longNames   = 3  // which those want
)

// locks: in each process two clients hold for long, so that a fault always meets
// a holder and those who wait for it; the other clients hold for a moment.
type locks struct {
	*app
	prefix string // the resource tells by it which load a write belongs to
	mutex  func(string, ...recipes.LockOptions) *recipes.Mutex
}

func newLocks(a *app) use { return locks{a, "lock/", a.node.Mutex} }

func (l locks) name(i int) string { return fmt.Sprint(l.prefix, i) }

func (l locks) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	for i := range l.some(lockClients) {
		clients.Go(func() {
			r := rand.New(rand.NewPCG(l.Seed, uint64(l.Life*lockClients+i)))
			for ctx.Err() == nil {
				if i < l.some(longClients) {
					l.once(ctx, i, l.name(l.some(lockNames)+r.IntN(l.some(longNames))), upTo(r, 2*TTL), r)
				} else {
					l.once(ctx, i, l.name(r.IntN(l.some(lockNames))), 0, r)
				}
				sleep(ctx, upTo(r, l.Pace))
			}
		})
	}
}

func shortTTL(client int) time.Duration { return time.Duration(500+700*(client%2)) * time.Millisecond }

// once takes a lock one time, by one of the possible calls.
func (l locks) once(ctx context.Context, client int, name string, keep time.Duration, r *rand.Rand) {
	ttl := TTL - time.Second*time.Duration(client%2)
	if l.Short {
		ttl = shortTTL(client)
	}
	m := l.mutex(name, recipes.LockOptions{TTL: ttl})
	lock := m.Lock
	if r.IntN(4) == 0 {
		lock = m.TryLock
	}
	wait, cancel := context.WithTimeout(ctx, 100*time.Millisecond+upTo(r, time.Second)+keep)
	defer cancel()
	o := l.rec.Call(history.Op{Client: client, Kind: judge.Acquire, Name: name, N: int64(ttl)})
	h, err := lock(wait)
	o.Result, o.Error = l.outcome(err)
	if err != nil {
		l.rec.Return(o)
		return
	}
	o.Fence = h.Fence()
	l.rec.Return(o)
	l.hold(ctx, name, client, h, keep, r.IntN(2) == 0)
	l.release(name, client, h)
}

// afterFaults checks that every lock can be had by every process.
func (l locks) afterFaults(ctx context.Context) error {
	for i := range l.some(lockNames) + l.some(longNames) {
		if err := taken(ctx, func() (*recipes.Held, error) { return l.mutex(l.name(i)).Lock(ctx) }); err != nil {
			return err
		}
	}
	return nil
}

// outcome reads from an error whether the operation took effect. An error that no fault explains is
// Wrong.
func (a *app) outcome(err error) (history.Result, string) {
	switch {
	case err == nil:
		return history.OK, ""
	case errors.Is(err, recipes.ErrUnknownOutcome):
		return history.Unknown, err.Error()
	case errors.Is(err, recipes.ErrClosed) && (a.node.Err() != nil || a.Light): // the simulation closes nodes that are in use
		return history.No, err.Error()
	case errors.Is(err, recipes.ErrBusy), errors.Is(err, rpctypes.ErrNoSpace), errors.Is(err, recipes.ErrLocked), errors.Is(err, recipes.ErrLost), errors.Is(err, recipes.ErrNoQuorum),
		errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return history.No, err.Error()
	}
	return history.Wrong, err.Error()
}

func upTo(r *rand.Rand, d time.Duration) time.Duration { return time.Duration(r.Int64N(int64(d))) }
