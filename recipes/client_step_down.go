package recipes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
)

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
