// Package rendezvous decides which of several candidates a key suits best. All processes that know
// the same candidates get the same answer. If a candidate comes or goes, only the keys that suit it
// move.
package rendezvous

import "hash/fnv"

// Hash is the hash of a key or a candidate. Processes of different versions share work by it,
// so it never changes.
func Hash(s string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(s))
	return h.Sum64()
}

// Weight says how well a candidate suits a key, by their hashes; the highest one wins. Each
// bit of either changes half of the bits of the result. It must be the same in all builds.
func Weight(a, b uint64) uint64 {
	x := a ^ b
	x = (x ^ x>>33) * 0xff51afd7ed558ccd
	x = (x ^ x>>33) * 0xc4ceb9fe1a85ec53
	return x ^ x>>33
}
