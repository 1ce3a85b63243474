package rendezvous

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
)

// Even gives each key the candidate that suits it best, unless that one is full of keys that suit it
// better: a stable matching. So the result does not depend on the order of keys and candidates. room
// is how many keys each candidate takes. It returns the index of each key's candidate; -1 if there
// was no room.
//
// Processes of different versions share work by it, so its results never change.
func Even(keys, candidates []uint64, room []int) []int {
	to := make([]int, len(keys))
	refused := make([]uint64, len(keys)) // for each key, the weight of the last candidate that it has asked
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
				has[at], to[key], key = append(has[at], key), at, -1
				continue
			}
			if room[at] == 0 {
				continue
			}
			least := weakest(keys, has[at], candidates[at])
			if out := has[at][least]; Weight(keys[out], candidates[at]) < suits {
				has[at][least], to[key], to[out], key = key, at, -1, out
			}
		}
	}
	return to
}

// next returns the candidate that suits a key best among those that suit it less than below; -1 if
// there is none.
func next(key uint64, candidates []uint64, below uint64) (at int, suits uint64) {
	at = -1
	for i, c := range candidates {
		if w := Weight(key, c); w < below && (at < 0 || w > suits) {
			at, suits = i, w
		}
	}
	return at, suits
}

// weakest returns the index of the key that suits a candidate least.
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
		room[i], cut[i], order[i] = int(part), rest, i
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
