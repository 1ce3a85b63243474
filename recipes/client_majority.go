package recipes

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/recipes/internal/session"
)

// Majority describes whether this process is current: whether it reaches a quorum of the voters, by the path that its
// writes take. It is meant for operators, probes and caches. It never protects a lock: use the context or the Deadline
// of what you hold.
type Majority struct {
	// Proven is when the process last confirmed a majority; zero if it never did. On a node without a member, and in a
	// process without a node, it may be ten seconds old while all is well.
	Proven time.Time

	// Err is nil while the process is current. It wraps ErrNoQuorum and names the cause until the first successful
	// quorum check, and after requests have had no response for three seconds. A cluster that rejects writes because it
	// is busy or full has a majority. After Close, the error of Client.Majority also wraps ErrClosed.
	Err error
}

// Majority returns what is known now, and never waits. If the last successful quorum check is older than three seconds,
// it asks for a new one in the background.
func (c *Client) Majority() Majority {
	m, _ := c.majority()
	if c.engine.Open.Err() != nil {
		m.Err = fmt.Errorf("%w: %w", ErrNoQuorum, session.ClosedError())
	}
	return m
}

func (c *Client) majority() (Majority, <-chan struct{}) {
	fact, changed := c.engine.Majority()
	m := Majority{Proven: fact.Proven}
	if fact.Lost != nil {
		m.Err = session.StaleCacheError(fact.Lost)
	}
	if time.Since(fact.Proven) >= majority.Timeout {
		c.engine.Refresh()
	}
	return m, changed
}

// WatchMajority yields the Majority now, and again whenever the process becomes current or ceases to be. It stops when
// ctx is done, or when the client is closed. While it runs, the process sends a quorum check whenever none has
// succeeded for three seconds.
func (c *Client) WatchMajority(ctx context.Context) iter.Seq[Majority] {
	return func(yield func(Majority) bool) {
		t := time.NewTicker(majority.Timeout / 3)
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
