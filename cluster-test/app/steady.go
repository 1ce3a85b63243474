package app

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	steadyEvery = 20 * time.Millisecond // a process's writes
	steadyNames = 4                     // locks that all processes want
	steadyTTL   = 5 * time.Second       // of those locks' leases
)

// Own is the name prefix of locks that only one process wants. Each process holds its own lock for
// as long as it runs, on a lease with the default TTL.
const Own = "own/"

// steady is a light load that shows in the history how long a fault delays the work. Each process
// begins a write every few milliseconds, without waiting for earlier ones. It also watches all
// writes, and holds and waits for locks.
type steady struct {
	*kv
	locks *app
}

func newSteady(a *app) use {
	locks := *a
	locks.rec = a.rec.For("lock")
	return &steady{newKV(a).(*kv), &locks}
}

func (s *steady) afterFaults(context.Context) error { return nil }

func (s *steady) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	clients.Go(func() { s.hold(ctx, 0, Own+s.Node, recipes.DefaultTTL, func() time.Duration { return time.Hour }) })
	for i := range steadyNames {
		r := rand.New(rand.NewPCG(s.Seed, uint64(s.Life*steadyNames+i)))
		clients.Go(func() {
			s.hold(ctx, 1+i, fmt.Sprint("steady/", i), steadyTTL, func() time.Duration { return 100*time.Millisecond + upTo(r, 600*time.Millisecond) })
		})
	}
	s.begin(ctx)
	clients.Go(func() { s.watch(ctx, 0) })
	t := time.NewTicker(steadyEvery)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			clients.Go(s.write)
		case <-ctx.Done():
			return
		}
	}
}

// hold takes a lock again and again, and holds it for a while each time.
func (s *steady) hold(ctx context.Context, client int, name string, ttl time.Duration, keep func() time.Duration) {
	a := s.locks
	for ctx.Err() == nil {
		o := a.rec.Call(history.Op{Client: client, Kind: judge.Acquire, Name: name, N: int64(ttl)})
		h, err := a.node.Mutex(name, recipes.LockOptions{TTL: ttl}).Lock(ctx)
		o.Result, o.Error = s.outcome(err)
		if err != nil {
			a.rec.Return(o)
			sleep(ctx, 20*time.Millisecond)
			continue
		}
		o.Fence = h.Fence()
		a.rec.Return(o)
		a.hold(ctx, name, client, h, keep(), false)
		a.release(name, client, h)
	}
}

func (s *steady) write() {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	o := history.Op{Kind: judge.Put, Name: kvPrefix + s.Node, Item: s.value(), Call: history.Now()}
	answer, err := s.etcd.Put(ctx, o.Name, o.Item)
	o.Result = history.OK
	if err != nil {
		o.Result, o.Error = history.Unknown, err.Error()
	} else {
		o.N = answer.Header.Revision
	}
	s.rec.Note(o)
}
