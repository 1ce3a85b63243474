//go:build full

package expiry

import (
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// For each sequence of five records, minAge returns exactly what they imply.
func TestAgesOfAllOrders(t *testing.T) {
	const revisions, times, records = 3, 3, 5
	now := time.Now()
	var search func(a revisionAges, want [revisions + 1]time.Duration, depth int)
	search = func(a revisionAges, want [revisions + 1]time.Duration, depth int) {
		for r, age := range want {
			if got := a.minAge(int64(r), now); got != age {
				t.Fatalf("%v: revision %d is %v old, want %v", a, r, got, age)
			}
		}
		for i := 0; depth < records && i < revisions*times; i++ {
			revision, age := i/times, time.Duration(i%times)*time.Second
			next, wanted := append(revisionAges(nil), a...), want
			next.record(int64(revision), now.Add(-age))
			for r := 0; r <= revision; r++ {
				wanted[r] = max(wanted[r], age)
			}
			search(next, wanted, depth+1)
		}
	}
	search(nil, [revisions + 1]time.Duration{}, 0)
}

// Downsampling keeps the list short. It never adds to an age, and its losses do not accumulate.
func TestAgesAreDownsampled(t *testing.T) {
	var a revisionAges
	var written []time.Time
	now := time.Now()
	for r := range int64(20_000) {
		now = now.Add(time.Duration(1+r%7*r%1000) * time.Millisecond)
		written = append(written, now)
		a.record(r, now)
		a.downsample(now)
	}
	for r, at := range written {
		if got, age := a.minAge(int64(r), now), now.Sub(at); got > age || got < age-age/agesPrecision {
			t.Fatalf("revision %d is %v old, not %v", r, age, got)
		}
	}
	if len(a) > 300 {
		t.Errorf("%d entries are left", len(a))
	}
}

// The key and the value are a stored format.
func TestStoredAges(t *testing.T) {
	const value = `{"ages":[[7,90000],[12,1500]],"v":1}`
	var a revisionAges
	now := time.Now()
	a.merge(&mvccpb.KeyValue{Value: []byte(value), ModRevision: 12}, now)
	a.merge(&mvccpb.KeyValue{Value: []byte(`{"ages":[[7,90000]],"v":2}`), ModRevision: 13}, now)
	if len(a) != 0 {
		t.Errorf("ages of another cluster or version count: %v", a)
	}
	a.merge(&mvccpb.KeyValue{Value: []byte(value), ModRevision: 13}, now)
	if got := string(a.encode(now)); got != value || a.minAge(8, now) != 1500*time.Millisecond || agesKey != "/quorate/v1/sys/ttl/ages" {
		t.Errorf("%s is %s", agesKey, got)
	}
}
