//go:build linux && amd64

package site

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// outliveHolders measures how long the lock of a program lasts that stands still, for each sort of lease. Few faults of
// a plan meet a holder and a waiter while nothing else is wrong, so each run does this when it is quiet.
func (s *site) outliveHolders() {
	r := rand.New(rand.NewPCG(s.plan.Seed, 5))
	ttls := []time.Duration{500 * time.Millisecond, 1200 * time.Millisecond, pick(r, 2*time.Second, 5*time.Second)}
	for _, ttl := range ttls {
		s.outlive(r, "lock", ttl)
	}
	s.outlive(r, pick(r, "election", "semaphore"), pick(r, ttls...))
	if s.has(ports) && !s.hasFlip() {
		s.outlive(r, judge.ZooKeeper, app.ZooTimeout)
	}
}

// outlive records how long a paused holder of that recipe keeps the next one waiting.
//
// Two late effects of a fault lengthen a lease, as the manual says. A measurement that met one of them is repeated once,
// and the second measurement is judged.
//   - etcd finds a flipped bit in an old revision only at a later compaction. Its alarm then refuses all writes, and so
//     the end of a lease too.
//   - A leader that shrinks its file transfers the leadership first. The new leader restarts each TTL.
func (s *site) outlive(r *rand.Rand, recipe string, ttl time.Duration) {
	before := s.Logged()
	o := s.pauseHolder(r, recipe, fmt.Sprint("outlived/", ttl), ttl)
	after := s.Logged()
	logged := func(text string) bool { return strings.Count(after, text) > strings.Count(before, text) }
	metAlarm := logged(rpctypes.ErrCorrupt.Error()) || strings.Contains(o.Error, rpctypes.ErrCorrupt.Error())
	switch {
	case s.hasFlip() && metAlarm:
		s.say("etcd's alarm has disturbed %s, which is measured again", o.Name)
		time.Sleep(2 * time.Second) // until the status shows an alarm that still stands
		s.lastChange = s.Now()
		s.until("the end of the alarm", s.lacks)
		o = s.pauseHolder(r, recipe, o.Name+"/again", ttl)
	case logged("it is about to defragment its database"):
		s.say("a transfer of the leadership has disturbed %s, which is measured again", o.Name)
		o = s.pauseHolder(r, recipe, o.Name+"/again", ttl)
	}
	s.rec.Note(o)
}

// pauseHolder pauses a holder, and returns when the next one has the lock or has given up.
func (s *site) pauseHolder(r *rand.Rand, recipe, name string, ttl time.Duration) history.Op {
	first, second := pick(r, s.boxes()...), pick(r, s.boxes()...)
	got := make(chan error, 1)
	holder := first.Start(func() {
		got <- first.take(recipe, name, ttl)
		select {}
	})
	defer holder.Kill()
	err := <-got
	time.Sleep(time.Duration(r.Int64N(int64(ttl))))
	holder.Pause(true)
	o := history.Op{Kind: judge.LockExpired, Name: name, Item: recipe, N: int64(ttl), Call: history.Now(), Result: history.OK}
	if err == nil {
		err = second.Run(func() error { return second.take(recipe, name, ttl) })
	}
	if err != nil {
		o.Result, o.Error = history.No, err.Error()
	}
	return o
}

// take makes the calling process the holder, through the machine's socket or port, for as long as that process runs.
func (b *box) take(recipe, name string, ttl time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), ttl+3*time.Second)
	defer cancel()
	if recipe == judge.ZooKeeper {
		return app.KeepZooLock(ctx)
	}
	c, err := node.Dial(ctx, b.cfg.Socket)
	if err != nil {
		return err
	}
	switch recipe {
	case "election":
		_, err = c.Election(name, recipes.ElectionOptions{TTL: ttl}).Campaign(ctx, b.Name)
	case "semaphore":
		_, err = c.Semaphore(name, 1, recipes.LockOptions{TTL: ttl}).Acquire(ctx, 1)
	default:
		_, err = c.Mutex(name, recipes.LockOptions{TTL: ttl}).Lock(ctx)
	}
	return err
}

// contendForLock has the victim's program hold a lock for which another machine waits, right before half of the
// faults that make it unreachable. The workloads alone seldom have a short lease in that state.
func (in *incident) contendForLock() {
	rivals := slices.DeleteFunc(in.others(in.victim), func(b *box) bool { return !b.answers() })
	if in.N%2 == 0 || len(rivals) == 0 || !in.victim.answers() {
		return
	}
	ttl := pick(in.rand, 500*time.Millisecond, 500*time.Millisecond, 1200*time.Millisecond, 2*time.Second)
	name := fmt.Sprint("lock/contested-", in.Now())
	limit := min(in.For, 10*time.Second) + time.Second
	in.victim.compete(name, ttl, limit, limit)
	time.Sleep(20 * time.Millisecond)
	pick(in.rand, rivals...).compete(name, ttl, limit, 0)
	time.Sleep(20*time.Millisecond + in.upTo(ttl/4))
}

// compete has the program wait for a lock, and keep it for that time or until it is lost. It returns at once.
func (b *box) compete(name string, ttl, wait, keep time.Duration) {
	if !b.answers() {
		return
	}
	n, rec := b.node, b.rec.For("lock")
	b.proc.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), wait)
		defer cancel()
		o := rec.Call(history.Op{Kind: judge.Acquire, Name: name, N: int64(ttl)})
		h, err := n.Mutex(name, recipes.LockOptions{TTL: ttl}).Lock(ctx)
		if err != nil {
			o.Result, o.Error = history.No, err.Error()
			rec.Return(o)
			return
		}
		defer h.Release(context.Background())
		o.Result, o.Fence = history.OK, h.Fence()
		rec.Return(o)
		for end := b.s.Now() + keep; b.s.Now() < end; time.Sleep(20 * time.Millisecond) {
			look := history.Op{Kind: judge.HolderSample, Name: name, Fence: h.Fence(), Call: history.Now(), Result: history.OK}
			if !h.Valid() {
				return
			}
			rec.Note(look)
		}
	})
}

// holdItem has the victim's program work on an item right before a pause, if the plan's focus is on queues. After a
// long pause the program then settles an item that it has lost. The workload alone seldom does that.
func (in *incident) holdItem() {
	if !slices.Contains(in.plan.Focus, "queue") || !in.victim.answers() {
		return
	}
	const limit = 3 * time.Second
	program, taken := in.victim.program, make(chan struct{}, 1)
	in.victim.proc.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		program.HandleItem(ctx, func() {
			taken <- struct{}{}
			time.Sleep(20 * time.Millisecond)
		})
	})
	select {
	case <-taken:
	case <-time.After(limit):
	}
}
