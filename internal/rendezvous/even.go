package rendezvous

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
)

// Assign is rendezvous hashing with bounded loads. Each key gets its highest-weight candidate, unless that one is filled to
// capacity with keys of higher weight. This is a stable matching, so the order of the inputs does not matter. It returns
// the index of each key's candidate, or -1 if all are full.
//
// Processes of different versions share work by it, so its results must never change.
func Even(keys, candidates []uint64, room []int) []int {
	to := make([]int, len(keys))
	refused := make([]uint64, len(keys)) // for each key, the weight of the last candidate that it has tried
	has := make([][]int, len(candidates))
	for i := range keys {
		to[i], refused[i] = -1, math.MaxUint64
	}
	for i := range keys {
		for key := i; key >= 0; {
			at, suits := next(keys[key], candidates, refused[key])
			if at < 0 {
				break
			}
			refused[key] = suits
			if len(has[at]) < room[at] {
				has[at] = append(has[at], key)
				to[key] = at
				key = -1
				continue
			}
			if room[at] == 0 {
				continue
			}
			least := weakest(keys, has[at], candidates[at])
			if out := has[at][least]; Weight(keys[out], candidates[at]) < suits {
				has[at][least] = key
				to[key] = at
				to[out] = -1
				key = out
			}
		}
	}
	return to
}

// nextCandidate returns the candidate with the highest weight less than below, or -1.
func next(key uint64, candidates []uint64, below uint64) (at int, suits uint64) {
	at = -1
	for i, c := range candidates {
		if w := Weight(key, c); w < below && (at < 0 || w > suits) {
			at, suits = i, w
		}
	}
	return at, suits
}

// weakest returns the index of the assigned key with the lowest weight.
func weakest(keys []uint64, has []int, candidate uint64) (at int) {
	least := uint64(math.MaxUint64)
	for i, key := range has {
		if w := Weight(keys[key], candidate); w < least {
			at, least = i, w
		}
	}
	return at
}

// Room returns how many of n keys each candidate takes: its part by weight, rounded down. The
// remaining keys go to the candidates with the largest remainders, one key each. Ties are broken in
// the same way as long as the candidates stay.
func Room(n int, candidates []uint64, weights []int) []int {
	sum := uint64(0)
	for _, w := range weights {
		sum += uint64(w)
	}
	room := make([]int, len(candidates))
	cut := make([]uint64, len(candidates))
	order := make([]int, len(candidates))
	left := n
	for i, w := range weights {
		high, low := bits.Mul64(uint64(n), uint64(w))
		part, rest := bits.Div64(high, low, sum)
		room[i] = int(part)
		cut[i] = rest
		order[i] = i
		left -= int(part)
	}
	slices.SortFunc(order, func(a, b int) int {
		return cmp.Or(cmp.Compare(cut[b], cut[a]), cmp.Compare(candidates[b], candidates[a]))
	})
	for _, i := range order[:left] {
		room[i]++
	}
	return room
}
