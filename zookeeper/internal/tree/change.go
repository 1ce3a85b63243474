package tree

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// The functions of this file make their checks in ZooKeeper's order, so that a request with two faults
// gets the same code. Each changes nothing before its last check.

// A change is one write of a znode, alone or as a part of a multi.
type change struct {
	op      wire.Op
	path    string
	data    []byte
	grants  []wire.Grant
	mode    mode
	ttl     int64
	version int32
}

// A mode says what kind of znode is created.
type mode int32

const (
	persistent mode = iota
	ephemeral
	sequential
	ephemeralSequential
	_ // a container, which is identified by its operation
	persistentTTL
	sequentialTTL
)

const maxTTL = 1<<40 - 1 // milliseconds

func readChange(op wire.Op, r *wire.Reader) (c change, ok bool) {
	c.op, c.path = op, r.Text()
	switch op {
	case wire.Create, wire.Create2, wire.CreateContainer:
		c.data = r.Bytes()
		c.grants = r.Grants()
		c.mode = mode(r.Int32())
	case wire.CreateTTL:
		c.data = r.Bytes()
		c.grants = r.Grants()
		c.mode = mode(r.Int32())
		c.ttl = r.Int64()
	case wire.SetData:
		c.data, c.version = r.Bytes(), r.Int32()
	case wire.SetACL:
		c.grants, c.version = r.Grants(), r.Int32()
	case wire.Delete, wire.Check:
		c.version = r.Int32()
	default:
		return c, false
	}
	c.data = bytes.Clone(c.data) // or one znode would keep its whole entry in memory
	return c, !r.Truncated()
}

// matchesVersion reports whether the change applies to that version.
func (c change) matchesVersion(version int32) bool { return c.version == -1 || c.version == version }

// applyChange applies c, and appends its response to w.
func (s *step) applyChange(c change, w wire.Writer) (wire.Writer, wire.Code) {
	switch c.op {
	case wire.Delete:
		return w, s.delete(c)
	case wire.Check:
		_, code := s.findAtVersion(c, wire.MayRead)
		return w, code
	case wire.SetData:
		return s.setData(c, w)
	case wire.SetACL:
		return s.setACL(c, w)
	}
	return s.create(c, w)
}

func (s *step) create(c change, w wire.Writer) (wire.Writer, wire.Code) {
	dir, _ := Split(c.path)
	hasTTL := c.mode == persistentTTL || c.mode == sequentialTTL
	validMode := c.mode >= persistent && c.mode <= sequentialTTL && hasTTL == (c.op == wire.CreateTTL)
	validTTL := !hasTTL || (c.ttl > 0 && c.ttl <= maxTTL)
	if dir == "" || !validMode || !validTTL {
		return nil, wire.BadArguments
	}
	acl, ok := s.resolveACL(c.grants)
	if !ok {
		return nil, wire.InvalidACL
	}
	parent, code := s.Find(s.session, dir, wire.MayCreate)
	if code != wire.OK {
		return nil, code
	}
	path := c.path
	if c.mode == sequential || c.mode == ephemeralSequential || c.mode == sequentialTTL {
		path += fmt.Sprintf("%010d", parent.childrenCreated)
	}
	n := &Znode{data: c.data, acl: acl, czxid: s.zxid, mzxid: s.zxid, pzxid: s.zxid, ctime: s.now, mtime: s.now, ttl: c.ttl}
	if c.mode == ephemeral || c.mode == ephemeralSequential {
		n.owner = s.session.ID
	} else if c.op == wire.CreateContainer {
		n.ttl = container
	}
	switch {
	case !validPath(path):
		return nil, wire.BadArguments
	case s.znodes[path] != nil:
		return nil, wire.NodeExists
	case parent.owner != 0:
		return nil, wire.EphemeralParent
	case !s.fits(n.cost(path)):
		return nil, wire.SystemError
	}
	s.edit(parent, func() { parent.childrenCreated, parent.pzxid = parent.childrenCreated+1, s.zxid })
	s.link(path, n)
	s.undo = append(s.undo, func() { s.unlink(path) })
	s.Events = append(s.Events, Event{wire.Created, path, acl}, Event{wire.ChildrenChanged, dir, parent.acl})
	if c.op == wire.Create {
		return w.Text(path), wire.OK
	}
	return w.Text(path).Stat(n.Stat()), wire.OK
}

func (s *step) delete(c change) wire.Code {
	dir, _ := Split(c.path)
	if dir == "" || slices.Contains(builtIn, c.path) {
		return wire.BadArguments
	}
	_, code := s.Find(s.session, dir, wire.MayDelete)
	switch n := s.znodes[c.path]; {
	case code != wire.OK:
		return code
	case n == nil:
		return wire.NoNode
	case !c.matchesVersion(n.version):
		return wire.BadVersion
	case len(n.children) > 0:
		return wire.NotEmpty
	}
	s.remove(c.path)
	return wire.OK
}

// remove is the only function that deletes a znode, also at the end of a session. So the parent's pzxid always tells a
// client that reconnects what it has missed.
func (s *step) remove(path string) {
	dir, _ := Split(path)
	n, parent := s.znodes[path], s.znodes[dir]
	s.edit(parent, func() { parent.pzxid = s.zxid })
	s.unlink(path)
	s.undo = append(s.undo, func() { s.link(path, n) })
	s.Events = append(s.Events, Event{wire.Deleted, path, n.acl}, Event{wire.ChildrenChanged, dir, parent.acl})
}

// findAtVersion returns the znode of a change, if its data has the version that the change expects.
func (s *step) findAtVersion(c change, rights wire.Rights) (*Znode, wire.Code) {
	if !validPath(c.path) {
		return nil, wire.BadArguments
	}
	n, code := s.Find(s.session, c.path, rights)
	if code == wire.OK && !c.matchesVersion(n.version) {
		return nil, wire.BadVersion
	}
	return n, code
}

func (s *step) setData(c change, w wire.Writer) (wire.Writer, wire.Code) {
	n, code := s.findAtVersion(c, wire.MayWrite)
	switch {
	case code != wire.OK:
		return nil, code
	case !s.fits(int64(len(c.data) - len(n.data))):
		return nil, wire.SystemError
	}
	s.edit(n, func() {
		n.data = c.data
		n.version++
		n.mzxid = s.zxid
		n.mtime = s.now
	})
	s.Events = append(s.Events, Event{wire.DataChanged, c.path, n.acl})
	return w.Stat(n.Stat()), wire.OK
}

func (s *step) setACL(c change, w wire.Writer) (wire.Writer, wire.Code) {
	if !validPath(c.path) {
		return nil, wire.BadArguments
	}
	acl, ok := s.resolveACL(c.grants)
	if !ok {
		return nil, wire.InvalidACL
	}
	n, code := s.Find(s.session, c.path, wire.MayAdmin)
	switch {
	case code != wire.OK:
		return nil, code
	case !c.matchesVersion(n.aversion):
		return nil, wire.BadVersion
	case !s.fits(int64(len(acl.encoded()) - len(n.acl.encoded()))):
		return nil, wire.SystemError
	}
	s.edit(n, func() { n.acl, n.aversion = acl, n.aversion+1 })
	return w.Stat(n.Stat()), wire.OK
}

// fits reports whether the tree may grow by that many bytes. It may always shrink, also above its limit.
func (s *step) fits(more int64) bool {
	s.Full = more > 0 && s.size+more > s.limit
	return !s.Full
}

// edit changes fields of a znode other than its children, in a way that can be undone.
func (s *step) edit(n *Znode, change func()) {
	old := *n
	change()
	grown := n.cost("") - old.cost("")
	s.size += grown
	s.undo = append(s.undo, func() {
		old.children, old.sortedChildren = n.children, n.sortedChildren // link may have made them since
		*n, s.size = old, s.size-grown
	})
}

// multi applies all its parts, or none. The code of a part that fails is in the response.
func (s *step) multi(r *wire.Reader) (w wire.Writer, code wire.Code) {
	var parts []change
	for op, more := r.Part(); more; op, more = r.Part() {
		c, ok := readChange(op, r)
		if !ok || op == wire.SetACL {
			return nil, wire.Malformed
		}
		parts = append(parts, c)
	}
	if r.Truncated() {
		return nil, wire.Malformed
	}
	for i, c := range parts {
		op := c.op
		if op == wire.CreateContainer || op == wire.CreateTTL {
			op = wire.Create2
		}
		w, code = s.applyChange(c, w.Part(op))
		if code != wire.OK {
			s.rollBack()
			return failedMulti(i, code, len(parts)), wire.OK
		}
	}
	return w.NoMoreParts(), wire.OK
}

func (s *step) rollBack() {
	for _, undo := range slices.Backward(s.undo) {
		undo()
	}
	s.Events = nil
}

func failedMulti(failed int, code wire.Code, parts int) (w wire.Writer) {
	for range failed {
		w = w.FailedPart(wire.OK)
	}
	w = w.FailedPart(code)
	for range parts - failed - 1 {
		w = w.FailedPart(wire.Skipped)
	}
	return w.NoMoreParts()
}

// Reapable returns an item for each container that has lost its last child, and for each TTL node that is
// too old at that time.
func (t *Tree) Reapable(now int64) (items []Item) {
	for path := range t.expiring {
		if t.znodes[path].isExpired(now) {
			items = append(items, Item{Op: OpReap, Body: wire.Writer{}.Text(path)})
		}
	}
	return items
}

// reap deletes a dead container or TTL node. It checks the znode again, since the znode may have got a child or new
// data while the item was in flight.
func (s *step) reap(path string) wire.Code {
	if n := s.znodes[path]; n != nil && n.isExpired(s.now) {
		s.remove(path)
	}
	return wire.OK
}

func (n *Znode) isExpired(now int64) bool {
	usedContainer := n.ttl == container && n.childrenCreated != 0
	ttlElapsed := n.ttl > 0 && now-n.mtime > n.ttl
	return len(n.children) == 0 && (usedContainer || ttlElapsed)
}
