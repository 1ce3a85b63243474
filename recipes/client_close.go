package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	releaseTimeout   = 5 * time.Second // how long Do waits for its release to be confirmed
	receiversTimeout = time.Second     // how long Close waits for what receivers give back
)

// enterCallback notes that a callback runs under h: Close then neither revokes the lease nor
// withdraws the claim. It returns false if the client is closing.
func (c *Client) enterCallback(h *Held) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClosing {
		return false
	}
	c.callbacks[h.s.ID]++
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

// handBack starts the release of h. If Close has ended h before, the claim still stands, and is
// withdrawn now.
func (c *Client) handBack(h *Held) error {
	_, err := h.giveBack()
	if errors.Is(err, ErrClosed) && !h.s.RanOut() {
		h.cl.Withdraw()
	}
	return err
}

// enterReceiver notes that a receiver may have items to give back before its presence h ends.
// It returns false if the client is closing; else leaveReceiver must follow.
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
	_ = c.handBack(h) // a loss does not matter any more
	c.receivers.Done()
}

// waitReceivers gives receivers a moment, even if Close's own time is over.
func (c *Client) waitReceivers() {
	left := make(chan struct{})
	c.engine.Go(func() { c.receivers.Wait(); close(left) })
	select {
	case <-left:
	case <-time.After(receiversTimeout):
	}
}

func (c *Client) endCallback(h *Held) error {
	err := c.handBack(h)
	c.mu.Lock()
	if c.callbacks[h.s.ID]--; c.callbacks[h.s.ID] == 0 {
		delete(c.callbacks, h.s.ID)
	}
	h.inCallback = false
	c.back.Tell()
	c.mu.Unlock()
	select {
	case c.returned <- struct{}{}:
	default:
	}
	return err
}

// running returns how many callbacks run.
func (c *Client) running() (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, k := range c.callbacks {
		n += k
	}
	return n
}

// Close ends the client, after a Drain. New and waiting calls return ErrClosed. All held locks are lost
// with ErrClosed. Close waits for callbacks of Do until ctx ends. Then it revokes the leases, so
// that others get the locks without waiting for a TTL. It never revokes a lease under which a
// callback still runs: that one expires, and Close says so in its error. It also keeps a held lock
// whose Held.Deadline was read, so that the deadline stays true.
//
// When Close returns, every goroutine of the client has ended. If the cluster does not answer,
// that takes a second or two longer than ctx. Another call waits for the first one.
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
	c.engine.Shut()
	c.mu.Unlock()
	c.takeBack()
	c.ops.Wait()
	c.takeBack() // what was granted meanwhile
	err := c.waitCallbacks(ctx)
	c.waitReceivers()
	c.engine.Close(c.busy)
	if c.opt.CloseEtcd {
		if e := c.engine.Etcd.Close(); e != nil && !errors.Is(e, context.Canceled) {
			err = errors.Join(err, fmt.Errorf("close the etcd client: %w", e))
		}
	}
	c.closeErr = err
	close(c.closed)
	return err
}

// takeBack ends every Held of the client. The claims are withdrawn now, or after their callbacks.
func (c *Client) takeBack() {
	c.mu.Lock()
	var mine []*Held
	for h := range c.held {
		mine = append(mine, h)
	}
	c.mu.Unlock()
	for _, h := range mine {
		ranOut := h.s.RanOut() // even if h has not been told yet: a lost lock is not given back
		if !h.lose(ErrClosed) {
			continue
		}
		defer h.report(ErrClosed)
		if ranOut {
			continue
		}
		told := h.deadlineWasRead()
		c.mu.Lock()
		wait := h.inCallback
		if !wait && told {
			wait = true
			c.kept[h.s.ID] = true
		}
		c.mu.Unlock()
		if !wait {
			h.cl.Withdraw()
		}
	}
}

func (c *Client) waitCallbacks(ctx context.Context) error {
	for {
		n := c.running()
		if n == 0 {
			return nil
		}
		select {
		case <-c.returned:
		case <-ctx.Done():
			return fmt.Errorf("close: %d callbacks still run, their leases are left to expire: %w", n, ctx.Err())
		}
	}
}

// busy reports whether a lease must not end yet: a callback runs under it, or somebody was told
// its deadline.
func (c *Client) busy(id clientv3.LeaseID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.callbacks[id] > 0 || c.kept[id]
}
