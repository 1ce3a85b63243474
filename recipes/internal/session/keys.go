package session

import (
	"fmt"
	"net/url"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The key layout; ../../DESIGN.md has the full table.
const (
	Root           = "/quorate/v1/"
	QuorumCheckKey = Root + "sys/proof" // never written; quorum checks read it
	VoidRoot       = Root + "sys/void/" // + <lease-hex>.<n>: blocks late puts of withdrawn claims; see voidKey
	MaxName        = 255                // bytes, before escaping
)

// UnescapeName returns the name in a key segment; false if the segment is not a valid escaped name.
func UnescapeName(escaped string) (name string, ok bool) {
	name, err := url.PathUnescape(escaped)
	return name, err == nil && url.PathEscape(name) == escaped && ValidName(name)
}

// ClaimID returns an ID that is never reused: lease IDs are unique, and n counts the claims of one lease.
func ClaimID(lease clientv3.LeaseID, n uint64) string {
	return fmt.Sprintf("%x.%d", int64(lease), n)
}

// ValidName reports whether name has 1 to MaxName bytes.
func ValidName(name string) bool { return name != "" && len(name) <= MaxName }

// isForeign reports whether a key in a wait queue is not ours. etcd's own Mutex and Election use only the lease as ID.
func isForeign(key string) bool {
	return !strings.Contains(key[strings.LastIndexByte(key, '/')+1:], ".")
}
