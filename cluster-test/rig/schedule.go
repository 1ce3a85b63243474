package rig

import (
	"context"
	"math/rand/v2"
	"time"
)

// Trouble inflicts each of the faults once, in the order, on the nodes and for the
// times that r says. next is told of each before it begins, and ends it all by
// returning false.
func (c *Cluster) Trouble(ctx context.Context, faults []Fault, r *rand.Rand, next func(f Fault, n *Node, lasts time.Duration) bool) error {
	for _, i := range r.Perm(len(faults)) {
		f := faults[i]
		gap := between(r, 200*time.Millisecond, 1200*time.Millisecond)
		lasts := between(r, f.From, f.To)
		victim := r.IntN(len(c.Nodes))
		select {
		case <-time.After(gap):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		n, err := c.victim(ctx, f, victim)
		if err != nil {
			return err
		}
		if !next(f, n, lasts) {
			return nil
		}
		if err := c.Inflict(ctx, f, n, lasts); err != nil {
			return err
		}
	}
	return nil
}

// victim returns the node that gets the fault. That is the randomly chosen node, unless only
// certain nodes can have the fault.
func (c *Cluster) victim(ctx context.Context, f Fault, chance int) (*Node, error) {
	switch n := c.Nodes[chance]; {
	case f.Leader:
		return c.Leader(ctx)
	case f.daemon:
		return c.Nodes[daemon], nil
	case f.guard:
		for range c.Nodes {
			if n.guard != nil {
				break
			}
			n = n.others()[0]
		}
		return n, nil
	default:
		return n, nil
	}
}

func between(r *rand.Rand, from, to time.Duration) time.Duration {
	return from + time.Duration(r.Int64N(int64(to-from)))
}
