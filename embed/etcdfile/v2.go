package etcdfile

import (
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quorate/quorate/embed/memberdir"
)

// v2Root is where the v2 store has the keys of clients. It has etcd's members beside them.
const v2Root = "/1/"

// v2Keys returns the keys of the v2 API, sorted. They are not in the database, but in the newest file *.snap and
// the WAL after it. A key whose write failed its condition, or whose TTL has ended, may be among them.
func v2Keys(snapDir, walDir string) ([]string, error) {
	keys, after := map[string]bool{}, uint64(0)
	files, _ := filepath.Glob(filepath.Join(globEscape.Replace(snapDir), "*.snap"))
	for _, file := range slices.Backward(files) { // etcd passes over a corrupt one too
		var store struct{ Root v2Node }
		if s, err := snap.Read(zap.NewNop(), file); err == nil && json.Unmarshal(s.Data, &store) == nil {
			store.Root.collect(keys)
			after = s.GetMetadata().GetIndex()
			break
		}
	}
	err := memberdir.EachEntry(walDir, after, func(e *raftpb.Entry) {
		switch r := decodeV2Request(e); {
		case !strings.HasPrefix(r.path, v2Root):
		case r.method == "POST", r.method == "PUT" && !r.dir:
			keys[r.path] = true
		case r.method == "DELETE" && !r.conditional && r.recursive:
			maps.DeleteFunc(keys, func(key string, _ bool) bool { return strings.HasPrefix(key+"/", r.path+"/") })
		case r.method == "DELETE" && !r.conditional:
			delete(keys, r.path)
		}
	})
	var all []string
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		all = append(all, key[len(v2Root)-1:])
	}
	return all, err
}

var globEscape = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

type v2Node struct {
	Path     string
	Children map[string]v2Node // nil for a key
}

func (n v2Node) collect(keys map[string]bool) {
	if n.Children == nil && strings.HasPrefix(n.Path, v2Root) {
		keys[n.Path] = true
	}
	for _, child := range n.Children {
		child.collect(keys)
	}
}

type v2Request struct {
	method, path                string
	dir, recursive, conditional bool
}

// decodeV2Request reads an entry as a request of the v2 API, whose type today's etcd no longer has. Other entries
// yield no method.
func decodeV2Request(e *raftpb.Entry) (r v2Request) {
	const method, path, dir, prevValue, prevIndex, recursive = 2, 3, 5, 6, 7, 12 // the numbers of its fields
	for b := e.Data; len(b) > 0 && e.GetType() == raftpb.EntryNormal; {
		field, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			return v2Request{}
		}
		_, _, tag := protowire.ConsumeTag(b)
		text, _ := protowire.ConsumeBytes(b[tag:n])
		set := (kind == protowire.VarintType && b[tag] != 0) || (kind == protowire.BytesType && len(text) > 0)
		b = b[n:]
		switch field {
		case method:
			r.method = string(text)
		case path:
			r.path = string(text)
		case dir:
			r.dir = set
		case prevValue, prevIndex:
			r.conditional = r.conditional || set
		case recursive:
			r.recursive = set
		}
	}
	if r.method == "" { // a request of the v3 API has a range in the place of the path
		return v2Request{}
	}
	return r
}
