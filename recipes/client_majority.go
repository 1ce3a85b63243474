package recipes

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/recipes/internal/line"
)

// Majority says whether this process is current: whether it reaches a majority of the voters, by the
// way that its writes take. It is a fact for people, probes and caches. It never protects a lock: use
// the context or the Deadline of what you hold.
type Majority struct {
	// Proven is when the process last had proof of a majority; zero if it never had. On a node without a
	// member, and in a process without a node, it may be ten seconds old while all is well.
	Proven time.Time

	// Err is nil while the process is current. It wraps ErrNoQuorum and names the cause until the first
	// proof, and after requests have had no answer for three seconds. A cluster that refuses writes
	// because it is busy or full has a majority. After Close, the error of Client.Majority also wraps
	// ErrClosed.
	Err error
}

// Majority returns what is known now, and never waits. If the last proof is older than three seconds,
// it asks for a new one in the background.
func (c *Client) Majority() Majority {
	m, _ := c.majority()
	if c.engine.Open.Err() != nil {
		m.Err = fmt.Errorf("%w: %w", ErrNoQuorum, line.ClosedError())
	}
	return m
}

func (c *Client) majority() (Majority, <-chan struct{}) {
	fact, changed := c.engine.Majority()
	m := Majority{Proven: fact.Proven}
	if fact.Lost != nil {
		m.Err = line.Unproven(fact.Lost)
	}
	if time.Since(fact.Proven) >= majority.Patience {
		c.engine.Refresh()
	}
	return m, changed
}

// WatchMajority yields the Majority now, and again whenever the process becomes current or ceases to
// be. It ends with ctx, or when the client is closed. While it runs, the process asks for a proof
// whenever it has had none for three seconds.
func (c *Client) WatchMajority(ctx context.Context) iter.Seq[Majority] {
	return func(yield func(Majority) bool) {
		t := time.NewTicker(majority.Patience / 3)
		defer t.Stop()
		for first, current := true, false; ; first = false {
			m, changed := c.majority()
			if (first || current != (m.Err == nil)) && !yield(m) {
				return
			}
			current = m.Err == nil
			select {
			case <-changed:
			case <-t.C:
			case <-ctx.Done():
				return
			case <-c.engine.Context.Done():
				return
			}
		}
	}
}
