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
	"github.com/quorate/quorate/recipes/internal/line"
)

// A node whose disk is full lets other members serve its process. If none can, the process keeps its
// leases and cannot write, while standbys on healthy machines wait. So the client then gives up its
// roles: leaderships, the names of subscribers, and its places among a queue's consumers. It ends only
// the context of the role's callback. The claim stays until the callback has returned, as after any
// other end. Locks are no roles: their work may need no write.

const (
	giveWayEvery = 5 * time.Second
	giveWayAfter = 3 // refusals in a row, which leaves other members ten seconds to take over the process
)

// A role is a name of a kind.
type role struct {
	kind *line.Kind
	name string
}

func (h *Held) role() (r role, is bool) {
	r = role{h.req.kind, h.req.name}
	return r, r.kind == line.Election || r.kind == line.Queue || r.kind == line.Condition || r.kind == line.Lock && strings.HasPrefix(r.name, "topic/")
}

// giveWay gives up the roles that this process cannot fill, until the client closes.
func (c *Client) giveWay() {
	// If all disks are full, a role would move for ever. So it is given up once while the disk is full.
	given := map[role]bool{}
	refusals := map[bool]int{} // in a row, by whether the write may use the reserve
	for wait.Sleep(c.engine.Open, giveWayEvery) {
		wanted := c.wantedRoles()
		if len(wanted)+len(given) == 0 || !c.diskRefuses(false) {
			clear(given)
			clear(refusals)
			continue
		}
		refusals[false]++
		if refusals[true]++; !c.diskRefuses(true) {
			refusals[true] = 0
		}
		var ended []role
		for _, h := range wanted {
			// Subscribers and consumers work on with the reserve. What a leader writes is not known.
			if r, _ := h.role(); !given[r] && refusals[r.kind != line.Election] >= giveWayAfter {
				c.engine.Log.Warn("this node cannot write, so another machine takes over", r.kind.Noun, r.name)
				h.cancel(fmt.Errorf("%s goes to another machine: %w: %w", h.req.what(), ErrLost, ErrDiskFull))
				ended = append(ended, r)
			}
		}
		for _, r := range ended {
			given[r] = true
		}
	}
}

// wantedRoles returns the roles that run in a callback here, and for which another machine stands in line.
func (c *Client) wantedRoles() []*Held {
	c.mu.Lock()
	roles := slices.DeleteFunc(slices.Collect(maps.Keys(c.held)), func(h *Held) bool {
		_, is := h.role()
		return !is || !h.inCallback
	})
	c.mu.Unlock()
	own := c.Node()
	return slices.DeleteFunc(roles, func(h *Held) bool {
		wanted := false
		h.cl.Line.Look(func(order []line.Entry, _ line.Limit) {
			wanted = slices.ContainsFunc(order, func(e line.Entry) bool { return e.Value.Node != "" && e.Value.Node != own })
		})
		return !wanted
	})
}

// diskRefuses reports whether a write would be refused for lack of disk space. It writes nothing: a
// member looks at its disk first, and then refuses the empty key before its log.
func (c *Client) diskRefuses(reserve bool) bool {
	ctx, cancel := context.WithTimeout(c.engine.Open, line.ProofTimeout)
	defer cancel()
	if reserve {
		ctx = space.Reserve(ctx)
	}
	_, err := c.engine.Etcd.Put(ctx, "", "")
	return errors.Is(space.Cause(err), ErrDiskFull)
}
