// Package filekeys has what packages recipes and node share about distributed files: their etcd keys, and the interface
// by which a client reaches its node.
//
//	/quorate/v1/files/NAME/now    a Record: the current version
//	/quorate/v1/files/NAME/next   a Record: the version being distributed, on the lease of its source
//	/quorate/v1/has/NODE          a Machine, on that node's lease
//	/quorate/v1/has/NODE/NAME     an Inventory, on the same lease
//
// These are stored formats. Fields may be added; a reader ignores a value with another "v".
package filekeys

import (
	"encoding/json"
	"slices"
	"strings"
	"time"
)

const (
	Format          = 1
	FilesPrefix     = "/quorate/v1/files/"
	InventoryPrefix = "/quorate/v1/has/"

	MaxNames = 1000
)

// CurrentKey returns the key of the current version.
func CurrentKey(name string) string { return FilesPrefix + name + "/now" }

// PendingKey returns the key of the version that is being distributed.
func PendingKey(name string) string { return FilesPrefix + name + "/next" }

// MachineKey returns the key by which a node registers to receive files.
func MachineKey(node string) string { return InventoryPrefix + node }

// InventoryKey returns the key of a node's Inventory for a name.
func InventoryKey(node, name string) string { return InventoryPrefix + node + "/" + name }

// ValidName reports whether name may be a name of files. It becomes a directory on every machine, so
// names in keys are checked too.
func ValidName(name string) bool {
	return len(name) >= 1 && len(name) <= 63 && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-_") == ""
}

// ValidChecksum reports whether sum is a SHA-256 in lower-case hex. It becomes a directory too.
func ValidChecksum(sum string) bool {
	return len(sum) == 64 && strings.Trim(sum, "0123456789abcdef") == ""
}

// A Record describes one version.
type Record struct {
	V        int       `json:"v"`
	Number   int64     `json:"number"`
	Sum      string    `json:"sum,omitempty"` // the checksum of its manifest
	Size     int64     `json:"size"`
	Files    int       `json:"files"`
	By       string    `json:"by"`
	At       time.Time `json:"at"`
	Deleted  bool      `json:"deleted,omitempty"` // a tombstone, which has no Sum
	Node     string    `json:"node,omitempty"`    // the ID of the node that put it
	Put      string    `json:"put,omitempty"`     // random; tells a writer whether its write took effect
	Previous *Record   `json:"former,omitempty"`  // the previous version
	Times
}

// Times sum up the modification times in all versions of a name so far, in seconds since 1970. A new content of a path
// must be later than all its earlier contents, also if the path was missing for a while. Older releases write no Times.
type Times struct {
	AfterAll     int64 `json:"after_all,omitempty"`     // later than each file of each version
	AfterDropped int64 `json:"after_dropped,omitempty"` // later than each file whose path a later version has dropped
}

// ReadRecord decodes the value of now or next.
func ReadRecord(value []byte) (r Record, ok bool) {
	if json.Unmarshal(value, &r) != nil || r.V != Format {
		return Record{}, false
	}
	if r.Deleted != (r.Sum == "") || (!r.Deleted && !ValidChecksum(r.Sum)) {
		return Record{}, false
	}
	if r.Previous != nil && !ValidChecksum(r.Previous.Sum) {
		r.Previous = nil
	}
	return r, true
}

// IsNewerFormat reports whether a later release has written the value. Any other value that cannot be read is corrupt.
func IsNewerFormat(value []byte) bool {
	var head struct {
		V int `json:"v"`
	}
	return json.Unmarshal(value, &head) == nil && head.V > Format
}

// A Machine is a node that receives files.
type Machine struct {
	V    int    `json:"v"`
	Name string `json:"name"`
	RPC  string `json:"rpc,omitempty"` // the address of its RPC port; a single node has none
}

// ReadMachine decodes the value of a MachineKey.
func ReadMachine(value []byte) (m Machine, ok bool) {
	ok = json.Unmarshal(value, &m) == nil && m.V == Format
	return m, ok
}

// An Inventory lists one machine's versions of one name. A version is unlisted before it is removed from disk.
type Inventory struct {
	V       int                   `json:"v"`
	Sums    []string              `json:"sums,omitempty"`    // checksums of the complete versions that it serves
	Current string                `json:"current,omitempty"` // the checksum of its symlink's target
	Number  int64                 `json:"number,omitempty"`  // of that version
	Errors  map[string]FetchError `json:"wrong,omitempty"`   // by checksum
}

// A FetchError is why a machine could not fetch a version.
type FetchError struct {
	Why string `json:"why"`
	Put string `json:"put,omitempty"` // Record.Put of the version as it was tried
}

// ReadInventory decodes the value of a InventoryKey.
func ReadInventory(value []byte) (h Inventory, ok bool) {
	if json.Unmarshal(value, &h) != nil || h.V != Format {
		return Inventory{}, false
	}
	return h, true
}

// HasVersion reports whether the machine serves all of that version.
func (inv Inventory) HasVersion(sum string) bool { return slices.Contains(inv.Sums, sum) }

// Encode returns the stored form of v.
func Encode[T Record | Machine | Inventory](v T) string {
	b, _ := json.Marshal(v) // these types always encode
	return string(b)
}

// SplitFiles returns the name in a key below FilesPrefix, and "now" or "next".
func SplitFiles(key string) (name, which string, ok bool) {
	name, which, _ = strings.Cut(strings.TrimPrefix(key, FilesPrefix), "/")
	return name, which, ValidName(name) && (which == "now" || which == "next")
}

// SplitInventoryKey returns the node in a key below InventoryPrefix, and the name; "" for a MachineKey.
func SplitInventoryKey(key string) (node, name string, ok bool) {
	node, name, named := strings.Cut(strings.TrimPrefix(key, InventoryPrefix), "/")
	return node, name, node != "" && (!named || ValidName(name))
}
