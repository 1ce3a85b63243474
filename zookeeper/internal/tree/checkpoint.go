package tree

import (
	"bytes"
	"fmt"
	"io"
	"unique"

	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// Encode returns the tree as a checkpoint stores it: its counters, its sessions, and its znodes with the parents first.
func (t *Tree) Encode() []byte {
	w := make(wire.Writer, 0, t.size+int64(128*len(t.sessions))+64)
	w = w.Int32(Format).Int64(t.zxid).Int64(t.offset).Int32(int32(t.checksum))
	w = w.Int32(int32(len(t.sessions)))
	for _, s := range t.sessions {
		w = w.Int64(s.ID).Int64(s.Conn).Int64(s.Lease).Int32(s.Timeout).Bytes(s.password).Identities(s.identities)
	}
	w = w.Int32(int32(len(t.znodes)))
	for path, n := range t.Walk("/") {
		w = w.Text(path).Bytes(n.data).Text(n.acl.encoded()).
			Int64(n.czxid).Int64(n.mzxid).Int64(n.pzxid).Int64(n.ctime).Int64(n.mtime).
			Int32(n.version).Int32(n.aversion).Int32(n.childrenCreated).Int64(n.owner).Int64(n.ttl)
	}
	return w
}

// Decode is the inverse of Encode. It rejects whatever could make a later item panic. It streams its input, so a load
// takes hardly more memory than the tree.
func Decode(from io.Reader) (*Tree, error) {
	t := newEmpty()
	w := window{from: from, buffer: make([]byte, 4<<10)}
	var format error
	w.next(func(r *wire.Reader) { format = CheckFormat(r) })
	if format != nil {
		return nil, format
	}
	var left int32
	ok := w.next(func(r *wire.Reader) {
		t.zxid = r.Int64()
		t.offset = r.Int64()
		t.checksum = uint32(r.Int32())
		left = r.Int32()
	})
	for ; ok && left > 0; left-- {
		s := &Session{ephemerals: map[string]struct{}{}}
		ok = w.next(func(r *wire.Reader) {
			s.ID = r.Int64()
			s.Conn = r.Int64()
			s.Lease = r.Int64()
			s.Timeout = r.Int32()
			s.password = bytes.Clone(r.Bytes())
			s.identities = r.Identities()
		})
		t.sessions[s.ID] = s
	}
	ok = ok && w.next(func(r *wire.Reader) { left = r.Int32() })
	for ; ok && left > 0; left-- {
		var path string
		n := &Znode{}
		ok = w.next(func(r *wire.Reader) {
			path, *n = r.Text(), Znode{
				data: r.Bytes(), acl: ACL{unique.Make(r.Text())},
				czxid: r.Int64(), mzxid: r.Int64(), pzxid: r.Int64(), ctime: r.Int64(), mtime: r.Int64(),
				version: r.Int32(), aversion: r.Int32(), childrenCreated: r.Int32(), owner: r.Int64(), ttl: r.Int64(),
			}
		})
		if !ok || !t.canLink(path, n) {
			return nil, fmt.Errorf("%w at the znode %.200q", ErrCorrupt, path)
		}
		n.data = bytes.Clone(n.data)
		t.link(path, n)
	}
	// The reader must end here too. It may verify a checksum at its end.
	if !ok || w.next(func(r *wire.Reader) { r.Bool() }) || w.err != io.EOF || t.znodes["/"] == nil {
		return nil, ErrCorrupt
	}
	return t, nil
}

// A window has the next bytes of a stream.
type window struct {
	from         io.Reader
	buffer, rest []byte
	err          error
}

// next calls parse with more and more bytes, until it has enough. It reports false if the stream ends first. The bytes
// are valid until the next call.
func (w *window) next(parse func(*wire.Reader)) bool {
	for {
		r := wire.NewReader(w.rest)
		parse(r)
		if !r.Truncated() {
			w.rest = r.Rest()
			return true
		}
		if w.err != nil {
			return false
		}
		if len(w.rest) > len(w.buffer)/2 {
			w.buffer = make([]byte, 2*len(w.buffer))
		}
		have := copy(w.buffer, w.rest)
		for n := 0; have < len(w.buffer) && w.err == nil; have += n {
			n, w.err = w.from.Read(w.buffer[have:])
		}
		w.rest = w.buffer[:have]
	}
}

func (t *Tree) canLink(path string, n *Znode) bool {
	if t.znodes[path] != nil || !validPath(path) || (n.owner != 0 && t.sessions[n.owner] == nil) {
		return false
	}
	if path == "/" {
		return n.owner == 0 && n.ttl == 0
	}
	dir, _ := Split(path)
	parent := t.znodes[dir]
	return parent != nil && parent.owner == 0
}

// Import adds a persistent znode of another ZooKeeper, with its Stat. It replaces a znode that is built in. It
// reports false if the path is not valid here, or if the parent is missing.
func (t *Tree) Import(path string, data []byte, grants []wire.Grant, stat wire.Stat) bool {
	n := &Znode{
		data: bytes.Clone(data), acl: internACL(grants),
		czxid: stat.Czxid, mzxid: stat.Mzxid, pzxid: stat.Pzxid, ctime: stat.Ctime, mtime: stat.Mtime,
		version: stat.Version, aversion: stat.Aversion, childrenCreated: int32((int64(uint32(stat.Cversion) + uint32(stat.Children))) / 2),
	}
	if len(grants) == 0 { // ZooKeeper lets everybody do everything then
		n.acl = openACL
	}
	if old := t.znodes[path]; old != nil {
		n.children = old.children
		t.size -= old.cost(path)
	} else if !t.canLink(path, n) {
		return false
	}
	t.link(path, n)
	return true
}

// Replace prepares an imported tree to replace old, at that revision of the store. All later zxids are above those of
// old, and above the source's zxid. The checksum differs from that of old, so the nodes that have old notice.
func (t *Tree) Replace(old *Tree, revision, zxid int64) {
	t.offset = max(old.offset, zxid-revision*MaxItems)
	t.zxid = t.offset + revision*MaxItems
	t.checksum = old.checksum + 1
}
