package rendezvous

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// The assignment does not depend on the order of the inputs. Each candidate gets its weighted share, or one key more.
func TestAssign(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 7))
	for try := range 2000 {
		n, m := r.IntN(60), 1+r.IntN(9)
		keys := make([]uint64, n)
		candidates := make([]uint64, m)
		weights := make([]int, m)
		sum := 0
		for i := range keys {
			keys[i] = Hash(fmt.Sprint("/logs/web/box", r.Int()))
		}
		for i := range candidates {
			candidates[i], weights[i] = Hash(fmt.Sprint("box", i, "-", try)), 1
			if try%2 == 0 {
				weights[i] += r.IntN(1_000_000)
			}
			sum += weights[i]
		}
		first := Assign(keys, candidates, Capacities(n, candidates, weights))
		kp, wp := r.Perm(n), r.Perm(m)
		keys2 := make([]uint64, n)
		candidates2 := make([]uint64, m)
		weights2 := make([]int, m)
		for i, j := range kp {
			keys2[i] = keys[j]
		}
		for i, j := range wp {
			candidates2[i], weights2[i] = candidates[j], weights[j]
		}
		second, count := Assign(keys2, candidates2, Capacities(n, candidates2, weights2)), make([]int, m)
		for i, j := range kp {
			if first[j] < 0 || candidates[first[j]] != candidates2[second[i]] {
				t.Fatalf("%d keys, %d candidates: they disagree, or a key has nobody", n, m)
			}
			count[first[j]]++
		}
		for i, c := range count {
			if part := n * weights[i] / sum; c < part || c > part+1 {
				t.Fatalf("%d keys, weights %v: %v", n, weights, count)
			}
		}
	}
}

// Other builds share work by the same rule.
func TestAssignGolden(t *testing.T) {
	var keys, candidates []uint64
	for i := range 12 {
		keys = append(keys, Hash(fmt.Sprint("key", i)))
	}
	for i := range 5 {
		candidates = append(candidates, Hash(fmt.Sprint("box", i)))
	}
	weights := []int{1, 1, 1, 1, 3}
	got := fmt.Sprint(Capacities(12, candidates, weights), Assign(keys, candidates, Capacities(12, candidates, weights)))
	if want := "[2 2 1 2 5] [4 4 2 4 4 1 4 3 0 0 3 1]"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	if got := Assign(keys, candidates, []int{0, 2, 0, 0, 0}); slices.Max(got) != 1 || len(slices.DeleteFunc(got, func(at int) bool { return at < 0 })) != 2 {
		t.Errorf("with too little capacity: %v", got)
	}
}

func BenchmarkAssign(b *testing.B) {
	for _, size := range [][2]int{{1000, 10}, {3000, 30}, {10000, 100}} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			keys := make([]uint64, size[0])
			candidates := make([]uint64, size[1])
			weights := make([]int, size[1])
			for i := range keys {
				keys[i] = Hash(fmt.Sprint("k", i))
			}
			for i := range candidates {
				candidates[i], weights[i] = Hash(fmt.Sprint("w", i)), 1
			}
			for b.Loop() {
				Assign(keys, candidates, Capacities(len(keys), candidates, weights))
			}
		})
	}
}
