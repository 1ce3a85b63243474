package recipes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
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

// drainState implements Options.Drain.
type drainState struct {
	ctx    context.Context // cancelled by the first call of Drain
	cancel context.CancelFunc

	mu       sync.Mutex
	deadline time.Time // end of the grace period
	calls    int       // of Consume and Subscribe
	changes  wait.Notifier
}

// Drain is the first step of Close. Consume and Subscribe begin no more handlers, and return ErrClosed once the running
// ones have returned. Drain waits for that until Options.Drain has passed or ctx is done. All other calls keep working.
// Without Options.Drain it does nothing.
func (c *Client) Drain(ctx context.Context) {
	d := &c.drain
	d.mu.Lock()
	if d.deadline.IsZero() {
		d.deadline = time.Now().Add(c.opt.Drain)
	}
	ctx, cancel := context.WithDeadline(ctx, d.deadline)
	defer cancel()
	d.mu.Unlock()
	d.cancel()
	_ = wait.Until(ctx, func() (bool, <-chan struct{}, error) { // Close deals with handlers that still run
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.calls == 0, d.changes.Changed(), nil
	})
}

// drainContexts splits the context of a Consume or Subscribe. Handlers start until acceptCtx is done, and run until
// handlerCtx is done, Options.Drain later. The caller must call done.
func (c *Client) drainContexts(ctx context.Context) (acceptCtx, handlerCtx context.Context, done func()) {
	if c.opt.Drain <= 0 {
		return ctx, ctx, func() {}
	}
	d := &c.drain
	d.addCalls(1)
	acceptCtx, stop := context.WithCancelCause(ctx)
	handlerCtx, cancelHandlers := context.WithCancelCause(context.WithoutCancel(ctx))
	closed := func() { stop(session.ClosedError()) }
	if d.ctx.Err() != nil {
		closed()
	}
	var timing sync.WaitGroup
	timing.Go(func() {
		select {
		case <-acceptCtx.Done():
		case <-d.ctx.Done():
			closed()
		}
		wait.Sleep(handlerCtx, c.opt.Drain)
		cancelHandlers(context.Cause(acceptCtx))
	})
	return acceptCtx, handlerCtx, func() {
		stop(nil)
		cancelHandlers(nil)
		timing.Wait()
		d.addCalls(-1)
	}
}

func (d *drainState) addCalls(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls += n
	d.changes.Broadcast()
}

// Rest suspends the client: it releases everything that it holds, so that others need not wait for a TTL. Use it before
// this machine is taken out of service. The contexts of callbacks are cancelled immediately, with a cause that wraps
// ErrLost, and their locks are free as soon as they return. A lock that was acquired without a callback, or whose
// Held.Deadline was read, expires with its TTL. Later calls block until Resume.
//
// Rest returns once everything is released. If ctx is done first, the release continues in the background.
func (c *Client) Rest(ctx context.Context) error {
	c.engine.Suspend()
	if err := c.engine.WaitReleased(ctx); err != nil {
		return fmt.Errorf("release what is held: %w", err)
	}
	return nil
}

// Resume undoes Rest, and unblocks waiting calls.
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

// A node whose disk is full routes its requests to other members. If none can serve them, the process keeps its leases
// but cannot write, while standbys on healthy machines wait. So the client steps down from its roles: leader,
// subscriber and queue consumer. It only cancels the context of the role's callback; as usual, the claim remains until
// the callback returns. Locks are not roles, since their work may need no write.

const (
	diskCheckInterval = 5 * time.Second
	stepDownThreshold = 3 // consecutive rejections; gives other members ten seconds to serve the process
)

// A role identifies a leadership, a subscription or a queue consumer.
type role struct {
	kind *session.Kind
	name string
}

func (h *Held) role() (r role, ok bool) {
	r = role{h.req.kind, h.req.name}
	switch r.kind {
	case session.Election, session.Queue, session.Condition:
		return r, true
	case session.Lock:
		return r, strings.HasPrefix(r.name, "topic/")
	}
	return r, false
}

// stepDownOnFullDisk steps down from the roles that this process cannot fill, until the client closes.
func (c *Client) stepDownOnFullDisk() {
	// If all disks are full, a role would move forever. So each is given up only once while the disk stays full.
	steppedDown := map[role]bool{}
	var rejected, reserveRejected int // consecutive probes, without and with the reserve
	for wait.Sleep(c.engine.Open, diskCheckInterval) {
		wanted := c.contendedRoles()
		if len(wanted)+len(steppedDown) == 0 || !c.isDiskFull(false) {
			clear(steppedDown)
			rejected, reserveRejected = 0, 0
			continue
		}
		rejected++
		reserveRejected++
		if !c.isDiskFull(true) {
			reserveRejected = 0
		}
		var ended []role
		for _, h := range wanted {
			// Subscribers and consumers can continue on the reserve. What a leader writes is unknown.
			r, _ := h.role()
			failures := reserveRejected
			if r.kind == session.Election {
				failures = rejected
			}
			if !steppedDown[r] && failures >= stepDownThreshold {
				c.engine.Log.Warn("this node cannot write, so another machine takes over", r.kind.Noun, r.name)
				h.cancel(fmt.Errorf("%s fails over to another machine: %w: %w", h.req.describe(), ErrLost, ErrDiskFull))
				ended = append(ended, r)
			}
		}
		for _, r := range ended {
			steppedDown[r] = true
		}
	}
}

// contendedRoles returns the roles that run in a callback here, and for which another machine is waiting.
func (c *Client) contendedRoles() []*Held {
	c.mu.Lock()
	roles := slices.DeleteFunc(slices.Collect(maps.Keys(c.held)), func(h *Held) bool {
		_, ok := h.role()
		return !ok || !h.inCallback
	})
	c.mu.Unlock()
	own := c.Node()
	return slices.DeleteFunc(roles, func(h *Held) bool {
		wanted := false
		h.claim.WaitQueue.Inspect(func(order []session.Entry, _ session.Limit) {
			wanted = slices.ContainsFunc(order, func(e session.Entry) bool { return e.Value.Node != "" && e.Value.Node != own })
		})
		return !wanted
	})
}

// isDiskFull reports whether a write would be rejected for lack of disk space. It writes nothing: a member checks its
// disk first, and then rejects the empty key before it reaches the WAL.
func (c *Client) isDiskFull(reserve bool) bool {
	ctx, cancel := context.WithTimeout(c.engine.Open, session.QuorumCheckTimeout)
	defer cancel()
	if reserve {
		ctx = space.Reserve(ctx)
	}
	_, err := c.engine.Etcd.Put(ctx, "", "")
	return errors.Is(space.Cause(err), ErrDiskFull)
}
