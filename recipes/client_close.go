package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
)

const (
	releaseTimeout   = 5 * time.Second // how long Do waits for its release to be confirmed
	receiversTimeout = time.Second     // how long Close waits for receivers to release their items
)

// enterCallback records that a callback runs under h: Close then neither revokes the lease nor withdraws the claim. It
// returns false if the client is closing.
func (c *Client) enterCallback(h *Held) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClosing {
		return false
	}
	c.callbacks[h.session.ID]++
	h.inCallback, h.counted = true, true
	return true
}

// leaveCallback releases h after its callback, and waits up to releaseTimeout for the
// confirmation. It returns an error if h was already lost.
func (c *Client) leaveCallback(ctx context.Context, h *Held) error {
	if err := c.endCallback(h); err != nil {
		return err
	}
	rctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	if err := h.Release(rctx); errors.Is(err, ErrLost) {
		return err
	}
	return nil // released, or soon will be
}

// releaseAfterUse starts the release of h. If Close has ended h before, the claim still exists, and is withdrawn now.
func (c *Client) releaseAfterUse(h *Held) error {
	_, err := h.releaseAsync()
	if errors.Is(err, ErrClosed) && !h.session.Expired() {
		h.claim.Withdraw()
	}
	return err
}

// enterReceiver records that a receiver may have items to release before its presence h is withdrawn. It returns false
// if the client is closing; otherwise the caller must call leaveReceiver.
func (c *Client) enterReceiver(h *Held) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClosing {
		return false
	}
	c.receivers.Add(1)
	h.inCallback = true
	return true
}

func (c *Client) leaveReceiver(h *Held) {
	_ = c.releaseAfterUse(h) // a loss does not matter any more
	c.receivers.Done()
}

// waitReceivers waits briefly for receivers, even if the context of Close is done.
func (c *Client) waitReceivers() {
	left := make(chan struct{})
	c.engine.Go(func() { c.receivers.Wait(); close(left) })
	select {
	case <-left:
	case <-time.After(receiversTimeout):
	}
}

func (c *Client) endCallback(h *Held) error {
	err := c.releaseAfterUse(h)
	c.mu.Lock()
	c.callbacks[h.session.ID]--
	if c.callbacks[h.session.ID] == 0 {
		delete(c.callbacks, h.session.ID)
	}
	h.inCallback = false
	c.callbackDone.Broadcast()
	c.mu.Unlock()
	wait.Signal(c.returned)
	return err
}

func (c *Client) runningCallbacks() (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, k := range c.callbacks {
		n += k
	}
	return n
}

// Close drains and closes the client. New and waiting calls return ErrClosed, and all held locks are lost with
// ErrClosed. Close waits for callbacks of Do until ctx is done. Then it revokes the leases, so that others get the
// locks without waiting for a TTL. A lease under which a callback still runs is left to expire, which Close reports in
// its error. So that the deadline stays true, it also keeps a held lock whose Held.Deadline was read.
//
// When Close returns, every goroutine of the client has exited. If the cluster is unreachable, that takes a second or
// two longer than ctx. Further calls wait for the first one.
func (c *Client) Close(ctx context.Context) error {
	c.Drain(ctx)
	c.mu.Lock()
	if c.isClosing {
		c.mu.Unlock()
		select {
		case <-c.closed:
			return c.closeErr
		case <-ctx.Done():
			return fmt.Errorf("wait for an earlier Close: %w", ctx.Err())
		}
	}
	c.isClosing = true
	c.engine.BeginClose()
	c.mu.Unlock()
	c.revokeAllHeld()
	c.ops.Wait()
	c.revokeAllHeld() // what was granted meanwhile
	err := c.waitCallbacks(ctx)
	c.waitReceivers()
	c.engine.Close(c.isLeaseInUse)
	if c.opt.CloseEtcd {
		if closeErr := c.closeEtcd(); closeErr != nil {
			err = errors.Join(err, closeErr)
		}
	}
	c.closeErr = err
	close(c.closed)
	return err
}

// revokeAllHeld marks every Held as lost. The claims are withdrawn now, or after their callbacks.
func (c *Client) revokeAllHeld() {
	c.mu.Lock()
	var held []*Held
	for h := range c.held {
		held = append(held, h)
	}
	c.mu.Unlock()
	for _, h := range held {
		expired := h.session.Expired() // even if h has not been notified yet: a lost lock is not released
		if !h.lose(ErrClosed) {
			continue
		}
		defer h.report(ErrClosed)
		if expired {
			continue
		}
		deadlineRead := h.deadlineWasRead()
		c.mu.Lock()
		wait := h.inCallback
		if !wait && deadlineRead {
			wait = true
			c.retainedLeases[h.session.ID] = true
		}
		c.mu.Unlock()
		if !wait {
			h.claim.Withdraw()
		}
	}
}

func (c *Client) waitCallbacks(ctx context.Context) error {
	for {
		n := c.runningCallbacks()
		if n == 0 {
			return nil
		}
		select {
		case <-c.returned:
		case <-ctx.Done():
			return fmt.Errorf("close: %d callbacks are still running, their leases are left to expire: %w", n, ctx.Err())
		}
	}
}

// isLeaseInUse reports whether a lease must not be revoked: a callback runs under it, or its deadline was read.
func (c *Client) isLeaseInUse(id clientv3.LeaseID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.callbacks[id] > 0 || c.retainedLeases[id]
}

// Suspend releases everything that the client holds, so that others need not wait for a TTL. Use it before this machine
// is taken out of service. The contexts of callbacks are cancelled immediately, with a cause that wraps ErrLost, and
// their locks are free as soon as they return. A lock that was acquired without a callback, or whose Held.Deadline was
// read, expires with its TTL. Later calls block until Resume.
//
// Suspend returns once everything is released. If ctx is done first, the release continues in the background.
func (c *Client) Suspend(ctx context.Context) error {
	c.engine.Suspend()
	if err := c.engine.WaitReleased(ctx); err != nil {
		return fmt.Errorf("release what is held: %w", err)
	}
	return nil
}

// Resume undoes Suspend, and unblocks waiting calls.
func (c *Client) Resume() { c.engine.Resume() }

// waitLeaseCallbacks implements session.Hooks.WaitCallbacks.
func (c *Client) waitLeaseCallbacks(ctx context.Context, id clientv3.LeaseID) bool {
	for {
		c.mu.Lock()
		n := c.callbacks[id]
		retained := c.retainedLeases[id]
		changed := c.callbackDone.Changed()
		c.mu.Unlock()
		if n == 0 {
			return !retained
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
