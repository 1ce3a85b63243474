package zookeeper

import (
	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// The bounds on watches. Each 256 bytes of a path count as one more.
const (
	maxWatches     = 500_000 // of all connections of one port
	sharedWatches  = 400_000 // a connection may take four fifths of what the others have left of these
	privateWatches = 96      // the rest is reserved, so that each of 1,024 connections can have this many
)

// watchKinds is a set of the ways in which one connection watches one path.
type watchKinds uint8

const (
	dataWatch       watchKinds = 1 << iota // once, for the znode's creation, data or deletion
	childWatch                             // once, for its list of children or its deletion
	persistentWatch                        // for all of these, repeatedly
	recursiveWatch                         // like dataWatch, repeatedly, and for all descendants too

	anyWatch = dataWatch | childWatch | persistentWatch | recursiveWatch
)

// watches are those of all connections of a server. They are not in the log: a client that moves sets them again.
type watches struct {
	byPath map[string]map[*conn]watchKinds
	count  int
}

func watchCost(path string) int { return 1 + len(path)/256 }

// add reports false if there are too many watches.
func (w *watches) add(c *conn, path string, kinds watchKinds) bool {
	if w.byPath[path][c] == 0 {
		own := c.watchCount + watchCost(path)
		all := w.count + watchCost(path)
		if all > maxWatches || (own > privateWatches && own > 4*(sharedWatches-all)) {
			return false
		}
		c.watchCount, w.count = own, all
	}
	if w.byPath == nil {
		w.byPath = map[string]map[*conn]watchKinds{}
	}
	if w.byPath[path] == nil {
		w.byPath[path] = map[*conn]watchKinds{}
	}
	if c.watched == nil {
		c.watched = map[string]struct{}{}
	}
	w.byPath[path][c] |= kinds
	c.watched[path] = struct{}{}
	return true
}

func (w *watches) remove(c *conn, path string, kinds watchKinds) {
	all := w.byPath[path]
	if all[c] == 0 {
		return
	}
	all[c] &^= kinds
	if all[c] != 0 {
		return
	}
	w.count -= watchCost(path)
	c.watchCount -= watchCost(path)
	delete(c.watched, path)
	delete(all, c)
	if len(all) == 0 {
		delete(w.byPath, path)
	}
}

// removeAll removes all watches of a connection.
func (w *watches) removeAll(c *conn) {
	for path := range c.watched {
		w.remove(c, path, anyWatch)
	}
}

// fire sends an event to each connection once, however many of its watches match.
func (w *watches) fire(e tree.Event, zxid int64) {
	if w.count == 0 {
		return
	}
	once := dataWatch
	switch e.Type {
	case wire.ChildrenChanged:
		once = childWatch
	case wire.Deleted:
		once = dataWatch | childWatch
	}
	recipients := map[*conn]bool{}
	for c, kinds := range w.byPath[e.Path] {
		if kinds&(once|persistentWatch) != 0 {
			recipients[c] = true
			w.remove(c, e.Path, once)
		}
	}
	for path := e.Path; e.Type != wire.ChildrenChanged; path, _ = tree.Split(path) {
		for c, kinds := range w.byPath[path] {
			if kinds&recursiveWatch != 0 {
				recipients[c] = true
			}
		}
		if path == "/" {
			break
		}
	}
	for c := range recipients {
		if c.session.May(wire.MayRead, e.ACL) {
			c.sendEvent(e.Type, e.Path, zxid)
		}
	}
}

// noZxid is the zxid of an event that a client has missed, as in ZooKeeper.
const noZxid = -1

func (c *conn) sendEvent(event wire.EventType, path string, zxid int64) {
	const connected = 3 // the state of the session
	c.push(c.out.Response(wire.EventXid, zxid, wire.OK, wire.Writer{}.Int32(int32(event)).Int32(connected).Text(path)))
}

// watch sets a watch, and reports whether it could.
func (c *conn) watch(path string, kinds watchKinds) bool {
	s := c.server
	if c.closing || s.watches.add(c, path, kinds) {
		return true
	}
	s.warn("the ZooKeeper port refuses watches, since a client has too many: "+
		"watch a subtree with one recursive watch, or spread the clients over more nodes",
		"from", c.sock.RemoteAddr().String(), "watches", c.watchCount, "all", s.watches.count)
	return false
}

func (c *conn) addWatch(path string, mode int32) wire.Code {
	var kind watchKinds
	switch mode {
	case 0:
		kind = persistentWatch
	case 1:
		kind = recursiveWatch
	default:
		return wire.BadArguments
	}
	if !c.watch(path, kind) {
		return wire.SystemError
	}
	return wire.OK
}

// findWatches looks for watches of this connection, by ZooKeeper's number for their type.
func (c *conn) findWatches(path string, watcherType int32, remove bool) wire.Code {
	w := &c.server.watches
	kinds := map[int32]watchKinds{1: childWatch, 2: dataWatch, 3: anyWatch, 4: persistentWatch, 5: recursiveWatch}[watcherType]
	if w.byPath[path][c]&kinds == 0 {
		return wire.NoWatcher
	}
	if remove {
		w.remove(c, path, kinds)
	}
	return wire.OK
}

// resumeWatches sets the watches that a client had on its former connection. A watch whose znode has changed since
// the client's last zxid fires at once. As in ZooKeeper, persistent watches do not report what they have missed.
func (c *conn) resumeWatches(r *wire.Reader, withPersistent bool) wire.Code {
	t := c.server.tree
	seen := r.Int64()
	ok := true
	resume := func(kind watchKinds, missed func(now wire.Stat, exists bool) wire.EventType) {
		for _, path := range r.Texts() {
			if event := missed(stat(t, path)); event != 0 {
				c.sendEvent(event, path, noZxid)
			} else {
				ok = ok && c.watch(path, kind)
			}
		}
	}
	changed := func(exists bool, zxid int64, event wire.EventType) wire.EventType {
		switch {
		case !exists:
			return wire.Deleted
		case zxid > seen:
			return event
		}
		return 0
	}
	resume(dataWatch, func(now wire.Stat, exists bool) wire.EventType { return changed(exists, now.Mzxid, wire.DataChanged) })
	resume(dataWatch, func(_ wire.Stat, exists bool) wire.EventType { // those on znodes that did not exist
		if exists {
			return wire.Created
		}
		return 0
	})
	resume(childWatch, func(now wire.Stat, exists bool) wire.EventType {
		return changed(exists, now.Pzxid, wire.ChildrenChanged)
	})
	if withPersistent {
		nothing := func(wire.Stat, bool) wire.EventType { return 0 }
		resume(persistentWatch, nothing)
		resume(recursiveWatch, nothing)
	}
	if !ok { // clients ignore this response, and would wait for events that never come
		c.shutdown()
	}
	return wire.OK
}
