package zookeeper

import (
	"fmt"
	"strconv"

	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// These keys of the application are a stored format. Numbers in them have 16 hexadecimal digits.
const (
	rootKey = "zookeeper/"

	// cutKey names who has cut the log last. Its mod revision is the log's current generation G.
	cutKey = rootKey + "cut"

	// baseKey describes the newest checkpoint that is complete.
	baseKey = rootKey + "base"

	logKeys    = rootKey + "log/"     // G/WRITER-N is one entry, or its last fragment after G/WRITER-N.I; the revisions give their order
	treeKeys   = rootKey + "tree/"    // G/N is one part of the tree as it was at the cut G
	leaseKeys  = rootKey + "session/" // LEASE is empty, and goes with that lease
	portKeys   = rootKey + "port/"    // NODE has the newest format that this node can read
	serverKeys = rootKey + "server/"  // NODE has the last report of that node's server
)

// keyBytes is about what the quota counts for a key of the log, beside its value.
const keyBytes = 128

func hex(n int64) string { return fmt.Sprintf("%016x", n) }

// numberAfter returns the number that follows the prefix in a key, or 0.
func numberAfter(prefix, key string) int64 {
	digits := key[len(prefix):]
	n, _ := strconv.ParseInt(digits[:min(16, len(digits))], 16, 64)
	return n
}

// A base is the value of baseKey.
type base struct {
	gen      int64  // the cut at which the checkpoint was taken
	checksum uint32 // of the tree at that cut
	bytes    int64  // of all parts; 0 stands for a new tree
}

func (b base) encode() string {
	return string(wire.Writer{}.Int32(tree.Format).Int64(b.gen).Int32(int32(b.checksum)).Int64(b.bytes))
}

// decodeBase reads the value that baseKey got at that revision.
func decodeBase(value []byte, revision int64) (base, error) {
	r := wire.NewReader(value)
	if err := tree.CheckFormat(r); err != nil {
		return base{}, err
	}
	b := base{gen: r.Int64(), checksum: uint32(r.Int32()), bytes: r.Int64()}
	if r.Truncated() {
		return base{}, tree.ErrCorrupt
	}
	if b.gen == 0 { // the first base is put together with the first cut
		b.gen = revision
	}
	return b, nil
}
