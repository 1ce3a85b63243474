//go:build linux && amd64

package site

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// outliveHolders measures how long the lock of a program lasts that stands still, for each sort of lease. Few faults of
// a plan meet a holder and a waiter while nothing else is wrong, so each run does this when it is quiet.
func (s *site) outliveHolders() {
	r := rand.New(rand.NewPCG(s.plan.Seed, 5))
	for _, ttl := range []time.Duration{500 * time.Millisecond, 1200 * time.Millisecond, pick(r, 2*time.Second, 5*time.Second)} {
		name := fmt.Sprint("outlived/", ttl)
		first, second := pick(r, s.boxes()...), pick(r, s.boxes()...)
		got := make(chan error, 1)
		holder := first.Start(func() {
			got <- first.lock(name, ttl)
			select {}
		})
		err := <-got
		time.Sleep(time.Duration(r.Int64N(int64(ttl))))
		holder.Pause(true)
		o := history.Op{Kind: judge.Outlived, Name: name, N: int64(ttl), Call: history.Now(), Result: history.OK}
		if err == nil {
			err = second.Run(func() error { return second.lock(name, ttl) })
		}
		if err != nil {
			o.Result, o.Error = history.No, err.Error()
		}
		s.rec.Note(o)
		holder.Kill()
	}
}

// lock takes a lock through the machine's socket, and keeps it for as long as the calling process runs.
func (b *box) lock(name string, ttl time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), ttl+3*time.Second)
	defer cancel()
	c, err := node.Dial(ctx, b.cfg.Socket)
	if err == nil {
		_, err = c.Mutex(name, recipes.LockOptions{TTL: ttl}).Lock(ctx)
	}
	return err
}
