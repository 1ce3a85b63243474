package rendezvous

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
)

// Assign is rendezvous hashing with bounded loads. Each key gets its highest-weight candidate, unless that one is
// filled to capacity with keys of higher weight. This is a stable matching, so the order of the inputs does not matter.
// It returns the index of each key's candidate, or -1 if all are full.
//
// Processes of different versions share work by it, so its results must never change.
func Assign(keys, candidates []uint64, capacity []int) []int {
	owner := make([]int, len(keys))
	lastWeight := make([]uint64, len(keys)) // for each key, the weight of the last candidate that it has tried
	assigned := make([][]int, len(candidates))
	for i := range keys {
		owner[i], lastWeight[i] = -1, math.MaxUint64
	}
	for i := range keys {
		for key := i; key >= 0; {
			at, weight := nextCandidate(keys[key], candidates, lastWeight[key])
			if at < 0 {
				break
			}
			lastWeight[key] = weight
			if len(assigned[at]) < capacity[at] {
				assigned[at] = append(assigned[at], key)
				owner[key] = at
				key = -1
				continue
			}
			if capacity[at] == 0 {
				continue
			}
			victim := weakest(keys, assigned[at], candidates[at])
			if evicted := assigned[at][victim]; Weight(keys[evicted], candidates[at]) < weight {
				assigned[at][victim] = key
				owner[key] = at
				owner[evicted] = -1
				key = evicted
			}
		}
	}
	return owner
}

// nextCandidate returns the candidate with the highest weight less than below, or -1.
func nextCandidate(key uint64, candidates []uint64, below uint64) (at int, weight uint64) {
	at = -1
	for i, c := range candidates {
		if w := Weight(key, c); w < below && (at < 0 || w > weight) {
			at, weight = i, w
		}
	}
	return at, weight
}

// weakest returns the index of the assigned key with the lowest weight.
func weakest(keys []uint64, assigned []int, candidate uint64) (at int) {
	lowest := uint64(math.MaxUint64)
	for i, key := range assigned {
		if w := Weight(keys[key], candidate); w < lowest {
			at, lowest = i, w
		}
	}
	return at
}

// Capacities returns how many of n keys each candidate takes: its part by weight, rounded down. The remaining keys go to the
// candidates with the largest remainders, one key each. Ties are broken in the same way as long as the candidates stay.
func Capacities(n int, candidates []uint64, weights []int) []int {
	sum := uint64(0)
	for _, w := range weights {
		sum += uint64(w)
	}
	capacity := make([]int, len(candidates))
	remainders := make([]uint64, len(candidates))
	order := make([]int, len(candidates))
	left := n
	for i, w := range weights {
		high, low := bits.Mul64(uint64(n), uint64(w))
		part, rest := bits.Div64(high, low, sum)
		capacity[i] = int(part)
		remainders[i] = rest
		order[i] = i
		left -= int(part)
	}
	slices.SortFunc(order, func(a, b int) int {
		return cmp.Or(cmp.Compare(remainders[b], remainders[a]), cmp.Compare(candidates[b], candidates[a]))
	})
	for _, i := range order[:left] {
		capacity[i]++
	}
	return capacity
}
