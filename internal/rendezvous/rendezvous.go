// Package rendezvous implements rendezvous (highest random weight) hashing. All processes that know the same candidates
// choose the same one for a key. If a candidate is added or removed, only its keys move.
package rendezvous

import "hash/fnv"

// Hash is the hash of a key or a candidate. Processes of different versions share work by it, so it never changes.
func Hash(s string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(s))
	return h.Sum64()
}

// Weight mixes the hashes of a key and a candidate with full avalanche. The highest weight wins. It must be the same in
// all builds.
func Weight(a, b uint64) uint64 {
	x := a ^ b
	x = (x ^ x>>33) * 0xff51afd7ed558ccd
	x = (x ^ x>>33) * 0xc4ceb9fe1a85ec53
	return x ^ x>>33
}
