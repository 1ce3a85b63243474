package bounds

import (
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// findOverlaps finds exactly the reads that share a key with another.
func TestFindOverlaps(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	for range 2000 {
		reads, single := make([]*pb.RangeRequest, 1+rng.IntN(5)), rng.IntN(3) == 0
		for i := range reads {
			key := byte(1 + rng.IntN(20))
			reads[i] = &pb.RangeRequest{Key: []byte{key}, RangeEnd: []byte{key + byte(1+rng.IntN(6))}}
			if single {
				reads[i].RangeEnd = nil
			} else if rng.IntN(10) == 0 {
				reads[i].RangeEnd = []byte{0}
			}
		}
		var got, want int64
		for _, a := range reads {
			for _, b := range reads {
				if a != b && (covers(a, b.Key) || covers(b, a.Key)) {
					want++
					break
				}
			}
		}
		for _, r := range appendRepeats(nil, slices.Concat(findOverlaps(reads)...)) {
			got += r.times
		}
		if got != want {
			t.Fatalf("%d of %v overlap, want %d", got, reads, want)
		}
	}
}

// A batch of coalescing jobs compares and reads each job's range. Measuring those would cost a request for each.
func TestDisjointPairsAreNotMeasured(t *testing.T) {
	var b branch
	for key := range byte(50) {
		r := &pb.RangeRequest{Key: []byte{2 * key, 1}, RangeEnd: []byte{2*key + 1}}
		b.ranges, b.compared = append(b.ranges, r), append(b.compared, r)
	}
	if got := b.repeated(); got != nil {
		t.Errorf("%d reads are measured", len(got))
	}
	b.ranges = append(b.ranges, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	if got := b.repeated(); len(got) != 51 {
		t.Errorf("beside a read of all keys, %d different reads are measured, want 51", len(got))
	}
}
