//go:build full

package recipes

import (
	"slices"
	"testing"
	"time"
)

func TestQueueLoadRefuses(t *testing.T) {
	for _, c := range []struct {
		writeLoad
		maxWait time.Duration
		want    bool
	}{
		{writeLoad{writes: maxWaiting - 1}, time.Second, false},
		{writeLoad{writes: maxWaiting}, time.Second, true},
		{writeLoad{writes: 1, bytes: maxWaitingBytes - 1}, time.Second, false},
		{writeLoad{writes: 1, bytes: maxWaitingBytes}, time.Second, true},
		{writeLoad{writes: fullGroupSize - 1, roundTrip: time.Minute}, 0, false}, // a slow cluster is no flood
		{writeLoad{writes: 8 * fullGroupSize, roundTrip: time.Second}, time.Second, false},
		{writeLoad{writes: 9 * fullGroupSize, roundTrip: time.Second}, time.Second, true},
		{writeLoad{writes: 9, bytes: 9 * maxGroupBytes, roundTrip: time.Second}, time.Second, true},
	} {
		if got := c.rejects(c.maxWait); got != c.want {
			t.Errorf("%+v with a maximum wait of %v: %v", c.writeLoad, c.maxWait, got)
		}
	}
}

// Each write is in exactly one group, and a write marked alone has its own.
func TestCommitterGroups(t *testing.T) {
	g := &committer{}
	for i, size := range []int{1, -2, 3, -4, maxGroupBytes, 6, 7} { // below 0 stands for alone
		w := &write{size: max(size, -size), alone: size < 0, sent: i}
		g.pending, g.bytes = append(g.pending, w), g.bytes+w.size
	}
	var got []int
	for len(g.pending) > 0 {
		for _, w := range g.nextGroupLocked() {
			got = append(got, w.sent)
		}
		got = append(got, -1)
	}
	if want := []int{0, 2, -1, 1, -1, 3, -1, 4, -1, 5, 6, -1}; !slices.Equal(got, want) || g.bytes != 0 {
		t.Errorf("the groups are %v, and %d bytes are left", got, g.bytes)
	}
}
