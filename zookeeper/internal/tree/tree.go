// Package tree computes ZooKeeper's znodes and sessions from the entries of a log.
//
// The tree is a function of the log, and all nodes compute it. So nothing here may depend on a clock, on the order of a
// map, on a setting of the machine, or on behaviour that a later Go may change. The log is also stored, so any change
// to a write's effect or response needs a new [Format].
//
// A Tree has no lock, and even its reads must not run at the same time.
package tree

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// A Tree has the znodes and the sessions.
type Tree struct {
	znodes   map[string]*Znode // by path
	sessions map[int64]*Session
	expiring map[string]struct{} // the paths of containers and TTL nodes

	zxid     int64  // of the last write
	offset   int64  // is added to each zxid, so that they continue above those of an import
	checksum uint32 // of all responses so far
	size     int64  // the cost of all znodes
}

// A Znode is one node of the tree.
type Znode struct {
	data           []byte // is replaced, and never changed in place
	acl            ACL
	children       map[string]struct{} // their names
	sortedChildren []string            // a cache; nil until a client has listed them

	czxid, mzxid, pzxid int64
	ctime, mtime        int64
	version, aversion   int32
	childrenCreated     int32 // also the next sequence number

	owner int64 // the session of an ephemeral
	ttl   int64 // of a TTL node, in milliseconds; or container
}

// container is the ttl of a znode that is deleted after its last child.
const container = -1

// ConfigPath is where ZooKeeper lists its servers. Here that znode is empty, so clients keep their own list.
const ConfigPath = "/zookeeper/config"

// builtIn are the znodes that each tree has, parents first.
var builtIn = []string{"/", "/zookeeper", "/zookeeper/quota", ConfigPath}

// New returns the tree before the first entry.
func New() *Tree {
	t := newEmpty()
	for _, path := range builtIn {
		n := &Znode{data: []byte{}, acl: openACL}
		if path == ConfigPath {
			n.acl = internACL([]wire.Grant{{Rights: wire.MayRead, Identity: anyone}})
		}
		t.link(path, n)
	}
	return t
}

func newEmpty() *Tree {
	return &Tree{znodes: map[string]*Znode{}, sessions: map[int64]*Session{}, expiring: map[string]struct{}{}}
}

// Zxid returns the zxid of the last write.
func (t *Tree) Zxid() int64 { return t.zxid }

// Checksum returns a checksum of all responses so far. Trees with different sums have diverged.
func (t *Tree) Checksum() uint32 { return t.checksum }

// Size returns the bytes that count against the limit of an [Entry].
func (t *Tree) Size() int64 { return t.size }

// Count returns how many znodes and sessions there are.
func (t *Tree) Count() (znodes, sessions int) { return len(t.znodes), len(t.sessions) }

// Unused reports whether there is no session, and no znode that a client has made.
func (t *Tree) Unused() bool { return len(t.znodes) == len(builtIn) && len(t.sessions) == 0 }

// At returns the znode at a path, or nil.
func (t *Tree) At(path string) *Znode { return t.znodes[path] }

// Find returns the znode at a path, if the session has one of these rights on it.
func (t *Tree) Find(s *Session, path string, rights wire.Rights) (*Znode, wire.Code) {
	switch n := t.znodes[path]; {
	case n == nil:
		return nil, wire.NoNode
	case !s.May(rights, n.acl):
		return nil, wire.NoAuth
	default:
		return n, wire.OK
	}
}

// Walk yields the znode at top and all below it, each parent before its children. Siblings have no order.
func (t *Tree) Walk(top string) iter.Seq2[string, *Znode] {
	return func(yield func(string, *Znode) bool) {
		for todo := []string{top}; len(todo) > 0; {
			path := todo[len(todo)-1]
			todo = todo[:len(todo)-1]
			n := t.znodes[path]
			if !yield(path, n) {
				return
			}
			for name := range n.children {
				todo = append(todo, Join(path, name))
			}
		}
	}
}

// Data returns the znode's data, which the caller must not change.
func (n *Znode) Data() []byte { return n.data }

// ACL returns who may do what to the znode.
func (n *Znode) ACL() ACL { return n.acl }

// Children returns the names of the znode's children, sorted. The caller must not change the list, nor keep it
// beyond the next item.
func (n *Znode) Children() []string {
	if n.sortedChildren == nil {
		n.sortedChildren = slices.Sorted(maps.Keys(n.children))
	}
	return n.sortedChildren
}

// Stat describes the znode.
func (n *Znode) Stat() wire.Stat {
	children := int32(len(n.children))
	return wire.Stat{
		Czxid: n.czxid, Mzxid: n.mzxid, Pzxid: n.pzxid, Ctime: n.ctime, Mtime: n.mtime,
		Version: n.version, Aversion: n.aversion,
		Cversion: 2*n.childrenCreated - children, // one for each creation, and one for each deletion
		Owner:    n.owner, Length: int32(len(n.data)), Children: children,
	}
}

// cost is what a znode takes in a checkpoint.
func (n *Znode) cost(path string) int64 {
	return int64(80 + len(path) + len(n.data) + len(n.acl.encoded()))
}

// link puts a znode into the tree and its indexes. The parent and the owner must exist.
func (t *Tree) link(path string, n *Znode) {
	t.znodes[path] = n
	t.size += n.cost(path)
	if dir, name := Split(path); path != "/" {
		parent := t.znodes[dir]
		if parent.children == nil {
			parent.children = map[string]struct{}{}
		}
		parent.children[name] = struct{}{}
		if i, found := slices.BinarySearch(parent.sortedChildren, name); parent.sortedChildren != nil && !found {
			parent.sortedChildren = slices.Insert(parent.sortedChildren, i, name)
		}
	}
	if n.owner != 0 {
		t.sessions[n.owner].ephemerals[path] = struct{}{}
	}
	if n.ttl != 0 {
		t.expiring[path] = struct{}{}
	}
}

// unlink is the inverse of link.
func (t *Tree) unlink(path string) {
	n := t.znodes[path]
	delete(t.znodes, path)
	t.size -= n.cost(path)
	dir, name := Split(path)
	parent := t.znodes[dir]
	delete(parent.children, name)
	// Removing the first name, as a queue does, shifts no other names.
	if i, found := slices.BinarySearch(parent.sortedChildren, name); found && i == 0 {
		parent.sortedChildren[0] = ""
		parent.sortedChildren = parent.sortedChildren[1:]
	} else if found {
		parent.sortedChildren = slices.Delete(parent.sortedChildren, i, i+1)
	}
	if n.owner != 0 {
		delete(t.sessions[n.owner].ephemerals, path)
	}
	delete(t.expiring, path)
}

// Split returns the parent of a path, and the name below it. The parent is empty if the path has no slash.
func Split(path string) (parent, name string) {
	i := strings.LastIndexByte(path, '/')
	if i == 0 {
		return "/", path[1:]
	}
	return path[:max(i, 0)], path[i+1:]
}

// Join returns the path of a child.
func Join(parent, name string) string { return strings.TrimSuffix(parent, "/") + "/" + name }

// validPath reports whether ZooKeeper takes a path.
func validPath(path string) bool {
	if path == "/" {
		return true
	}
	names, absolute := strings.CutPrefix(path, "/")
	for name := range strings.SplitSeq(names, "/") {
		if name == "" || name == "." || name == ".." {
			return false
		}
	}
	return absolute && !strings.ContainsFunc(path, func(r rune) bool { // bytes that are no UTF-8 count as U+FFFD
		return r < 0x20 || (r >= 0x7f && r <= 0x9f) || (r >= 0xd800 && r <= 0xf8ff) || r >= 0xfff0
	})
}
