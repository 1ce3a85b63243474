package zookeeper

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// maxMultiReadBytes bounds the response to one multiRead.
const maxMultiReadBytes = 32 << 20

// serveRead answers a request that does not go through the log, from the tree in memory.
func (c *conn) serveRead(req *request) {
	if c.closing {
		return
	}
	if req.refusal != wire.OK {
		c.reply(req, req.refusal, nil)
		return
	}
	r := wire.NewReader(req.Body)
	resp, code := c.read(req.Op, r)
	if r.Truncated() {
		code = wire.Malformed
	}
	c.reply(req, code, resp)
}

func (c *conn) read(op wire.Op, r *wire.Reader) (wire.Writer, wire.Code) {
	switch op {
	case wire.Ping:
		return nil, wire.OK
	case wire.Exists, wire.GetData, wire.GetChildren, wire.GetChildren2:
		return c.readZnode(op, r.Text(), r.Bool())
	case wire.MultiRead:
		return c.multiRead(r)
	case wire.GetACL:
		return c.readACL(r.Text())
	case wire.CountChildren:
		return c.countDescendants(r.Text())
	case wire.GetEphemerals:
		prefix := strings.TrimSpace(r.Text())
		paths := slices.DeleteFunc(c.session.Ephemerals(), func(path string) bool { return !strings.HasPrefix(path, prefix) })
		return wire.Writer{}.Texts(paths), wire.OK
	case wire.WhoAmI:
		return c.whoAmI(), wire.OK
	case wire.AddWatch:
		return wire.Writer{}.Int32(int32(wire.OK)), c.addWatch(r.Text(), r.Int32())
	case wire.CheckWatches, wire.RemoveWatches:
		return nil, c.findWatches(r.Text(), r.Int32(), op == wire.RemoveWatches)
	case wire.SetWatches, wire.SetWatches2:
		return nil, c.resumeWatches(r, op == wire.SetWatches2)
	}
	return nil, wire.Unimplemented
}

func (c *conn) readZnode(op wire.Op, path string, watch bool) (wire.Writer, wire.Code) {
	n, code := c.server.tree.Find(c.session, path, wire.MayRead)
	if watch && (code == wire.OK || (code == wire.NoNode && op == wire.Exists)) {
		kind := dataWatch
		if op == wire.GetChildren || op == wire.GetChildren2 {
			kind = childWatch
		}
		if !c.watch(path, kind) {
			return nil, wire.SystemError
		}
	}
	if code != wire.OK {
		return nil, code
	}
	w := make(wire.Writer, 0, 128)
	switch op {
	case wire.GetChildren:
		return w.Texts(n.Children()), wire.OK
	case wire.GetChildren2:
		w = w.Texts(n.Children())
	case wire.GetData:
		w = slices.Grow(w, len(n.Data())+128).Bytes(n.Data())
	}
	return w.Stat(n.Stat()), wire.OK
}

// multiRead answers each part by itself. A part that fails does not affect the others.
func (c *conn) multiRead(r *wire.Reader) (w wire.Writer, _ wire.Code) {
	for op, more := r.Part(); more; op, more = r.Part() {
		if (op != wire.GetData && op != wire.GetChildren) || len(w) > maxMultiReadBytes {
			return nil, wire.Malformed
		}
		if resp, code := c.readZnode(op, r.Text(), r.Bool()); code == wire.OK {
			w = append(w.Part(op), resp...)
		} else {
			w = w.FailedPart(code)
		}
	}
	return w.NoMoreParts(), wire.OK
}

// readACL shows the hashes of passwords only to those who may change the ACL.
func (c *conn) readACL(path string) (wire.Writer, wire.Code) {
	n, code := c.server.tree.Find(c.session, path, wire.MayRead|wire.MayAdmin)
	if code != wire.OK {
		return nil, code
	}
	grants := n.ACL().Grants()
	for i, g := range grants {
		if user, _, _ := strings.Cut(g.ID, ":"); g.Scheme == "digest" && !c.session.May(wire.MayAdmin, n.ACL()) {
			grants[i].ID = user + hiddenHash
		}
	}
	return wire.Writer{}.Grants(grants).Stat(n.Stat()), wire.OK
}

// hiddenHash is what ZooKeeper shows instead of a hash.
const hiddenHash = ":x"

func (c *conn) countDescendants(path string) (wire.Writer, wire.Code) {
	t := c.server.tree
	if _, code := t.Find(c.session, path, wire.MayRead); code != wire.OK {
		return nil, code
	}
	count := int32(-1) // the znode itself does not count
	for range t.Walk(path) {
		count++
	}
	return wire.Writer{}.Int32(count), wire.OK
}

func (c *conn) whoAmI() wire.Writer {
	me := c.session.Identities()
	for i, who := range me {
		if who.Scheme == "digest" {
			me[i].ID, _, _ = strings.Cut(who.ID, ":")
		}
	}
	return wire.Writer{}.Identities(me)
}

// stat returns the Stat of the znode at a path, whoever may read it.
func stat(t *tree.Tree, path string) (_ wire.Stat, exists bool) {
	if n := t.At(path); n != nil {
		return n.Stat(), true
	}
	return wire.Stat{}, false
}
