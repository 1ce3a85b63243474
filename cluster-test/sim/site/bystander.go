//go:build linux && amd64

package site

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

// standBy has another voter take a lock with a long TTL, right before a fault hits one machine of a healthy site.
// It reports whether there is such a voter.
func (in *incident) standBy() bool {
	voters := slices.DeleteFunc(in.others(in.victim), func(b *box) bool { return !b.answers() || !b.votes() })
	sound := in.healthy && !in.hasFlip()
	if !sound || len(voters) < 2 {
		return false
	}
	b := voters[in.N%len(voters)]
	n, rec := b.node, b.rec
	o := history.Op{Kind: judge.BystanderHeld, Name: fmt.Sprint("bystander/", in.Now()), Call: history.Now(), Result: history.OK}
	b.proc.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), judge.BystanderTTL)
		defer cancel()
		h, err := n.Mutex(o.Name, recipes.LockOptions{TTL: judge.BystanderTTL}).Lock(ctx)
		if err != nil {
			return
		}
		defer h.Release(context.Background())
		<-h.Context(ctx).Done()
		if err := h.Err(); err != nil {
			o.Result, o.Error = history.No, err.Error()
		}
		rec.Note(o)
	})
	time.Sleep(20 * time.Millisecond)
	return true
}

// hasFlip reports whether a bit has flipped in a member's files. It may show at any later time.
func (s *site) hasFlip() bool {
	return slices.ContainsFunc(s.all, func(b *box) bool { return b.flipped })
}
