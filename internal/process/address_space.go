package process

import (
	"fmt"
	"math/bits"
)

// Is32Bit reports whether the process has at most 4 GiB of address space.
const Is32Bit = bits.UintSize == 32

// maxDatabase32 is the largest safe database quota of a 32-bit process. bbolt maps a file in steps of up to 1 GiB, and a
// defragmentation, a raft snapshot or a restore maps further ones meanwhile.
const maxDatabase32 = 512 << 20

// ExplainLargeDatabase returns why a database quota of that many bytes is too large for this process, or "".
func ExplainLargeDatabase(bytes int64) string {
	if !Is32Bit || bytes <= maxDatabase32 {
		return ""
	}
	return fmt.Sprintf("a 32-bit program has address space for a database of only %d MiB; with a larger one, the member can run out of memory", maxDatabase32>>20)
}

// TestDatabase replaces the default database quota unless it is 0. Only ShareAddressSpace sets it.
var TestDatabase int64

// ShareAddressSpace lets the tests of a 32-bit process run dozens of members, each of which would reserve 1 GiB. Call it
// from an init function.
func ShareAddressSpace() {
	if Is32Bit {
		TestDatabase = 56 << 20 // etcd maps a tenth more, rounded up to a power of two
	}
}
