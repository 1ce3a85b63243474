//go:build linux && amd64

package scenes

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// While a short lease exists, a silent leader is replaced soon after one election timeout. raft's own timer misses
// that bound in one of three cuts.
func shortLeaseHastensElection(s *site) {
	const election = 200 * time.Millisecond
	s.three(node.Config{Timing: node.Timing{Tick: 20 * time.Millisecond, Election: election}})
	for range 15 {
		leader, holder := s.first(true), s.first(false)
		var held *recipes.Held
		s.on(holder, func(ctx context.Context) (err error) {
			held, err = holder.Mutex("short", recipes.LockOptions{TTL: 700 * time.Millisecond}).Lock(ctx)
			return err
		})
		time.Sleep(time.Second)
		heal := s.Impair(kernel.Link{Cut: true}, func(from, to *kernel.Machine) bool { return (from == leader.Machine) != (to == leader.Machine) })
		s.within(election*14/10, "another member leads", func() bool {
			return slices.ContainsFunc(s.machines, func(m *machine) bool { return m != leader && m.Status().Leader == m.Status().ID })
		})
		s.on(holder, held.Release)
		heal()
		time.Sleep(5 * time.Second)
		s.inOrder()
	}
}
