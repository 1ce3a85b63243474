package recipes

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
)

// A try avoids ranges over its wait queue, since each visits every claim that was deleted since the last compaction.
// The cache only chooses its first request. The server decides whether it fails.

const (
	maxConfirmedClaims = 8                     // cached claims that a try looks up, to find one that still blocks it
	cacheLagTimeout    = 20 * time.Millisecond // for the cache to show this process's last write
)

// checkAvailable returns an error if the server shows that a new claim would not be granted immediately. It writes
// nothing. If it returns nil, the claim itself has to find out.
func (c *Client) checkAvailable(ctx context.Context, r request) error {
	free, blockers := c.inspectCache(ctx, r)
	if free {
		return nil
	}
	for try := 1; ; try++ {
		var order []session.Entry
		var lim session.Limit
		var err error
		if blockers != nil {
			order, err = c.engine.ReadClaims(ctx, blockers)
		} else {
			order, lim, _, err = c.engine.ReadWaitQueue(ctx, r.kind, r.name)
			order = r.dropLosingTries(order)
		}
		switch {
		case err == nil:
			r.openWaitQueue(c).View.Release() // for the next try
			return r.checkGrantable(order, lim)
		case etcderr.Final(err):
			return fmt.Errorf("read the holders of %s: %w", r.describe(), err)
		case !wait.Backoff(ctx, try):
			return c.interruptedError(ctx, r, "its holder could not be read", false, true)
		}
	}
}

// inspectCache reports whether the cache would grant a new claim, or else which claims of a lock would block it. It
// returns neither if there is no usable cache.
func (c *Client) inspectCache(ctx context.Context, r request) (free bool, blockers []session.Entry) {
	if !c.engine.HasWaitQueue(r.kind, r.name) || c.engine.LostQuorum() { // without quorum, a put would only add an unknown outcome
		return false, nil
	}
	q := r.openWaitQueue(c)
	defer q.View.Release()
	if !q.View.IsSynced() {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, cacheLagTimeout)
	defer cancel()
	_ = wait.Until(ctx, func() (bool, <-chan struct{}, error) { // after the timeout, the stale state serves too
		upToDate, changed := q.Inspect(func(order []session.Entry, lim session.Limit) {
			order = r.dropLosingTries(order)
			free = r.checkWeight(lim) == nil && r.isGrantable(order, lim)
			if !r.kind.HasLimitKey {
				blockers = r.findBlockers(order, maxConfirmedClaims)
			}
		})
		return upToDate, changed, nil
	})
	return free, blockers
}

// checkGrantable returns an error if a claim behind these would have to wait.
func (r request) checkGrantable(order []session.Entry, lim session.Limit) error {
	if err := r.checkWeight(lim); err != nil {
		return err
	}
	if !r.isGrantable(order, lim) {
		return r.lockedError(order)
	}
	return nil
}

func (r request) isGrantable(order []session.Entry, lim session.Limit) bool {
	withOurs := append(slices.Clip(order), session.Entry{Rev: math.MaxInt64, Value: r.value})
	return r.kind.Rule(withOurs, lim) == len(withOurs)
}

// dropLosingTries returns a wait queue without the claims that must not fail a reader: those of writers that only try,
// and are not first. Such a writer neither holds nor waits.
func (r request) dropLosingTries(order []session.Entry) []session.Entry {
	if !r.value.Shared || len(order) == 0 {
		return order
	}
	return slices.DeleteFunc(slices.Clone(order), func(e session.Entry) bool { return e.Value.Try && e.Key != order[0].Key })
}

// findBlockers returns the first n of a lock's claims that would each block this request.
func (r request) findBlockers(order []session.Entry, n int) (blockers []session.Entry) {
	for _, e := range order {
		if len(blockers) == n {
			break
		}
		if !r.value.Shared || !e.Value.Shared {
			blockers = append(blockers, e)
		}
	}
	return blockers
}

// leaveIfBlocked ends the try of a lock that has lost a race, and reports whether it did. The claim leaves only while
// another blocks it. Otherwise it could stand first for a moment without taking the lock, and a free lock would fail
// other tries. If the blocker has gone, leaveIfBlocked returns false once the cache has changed.
//
// A reader that only a losing try blocks deletes that claim instead, as its writer is about to. To wait for that would
// take a whole TTL if the writer has died.
func (r request) leaveIfBlocked(ctx context.Context, cl *session.Claim) bool {
	var first session.Entry
	var blockers, losers []session.Entry
	_, changed := cl.WaitQueue.Inspect(func(order []session.Entry, _ session.Limit) {
		if at := slices.IndexFunc(order, func(e session.Entry) bool { return e.Key == cl.Key }); at > 0 {
			first = order[0]
			if blockers = r.findBlockers(r.dropLosingTries(order[:at]), 1); blockers == nil {
				losers = r.findBlockers(order[:at], 1)
			}
		}
	})
	switch {
	case blockers != nil:
		if left, err := cl.DeleteIfPresent(ctx, blockers[0]); left || err != nil {
			return true // after an error the claim is withdrawn as usual
		}
	case losers != nil:
		if _, err := cl.WaitQueue.DeleteBehind(ctx, losers[0].Key, first); err != nil {
			return true
		}
	default:
		return false
	}
	select {
	case <-changed:
		return false
	case <-ctx.Done():
		return true
	}
}
