package recipes

import (
	"slices"
	"testing"
	"time"
)

func TestQueueLoadRefuses(t *testing.T) {
	for _, c := range []struct {
		load
		maxWait time.Duration
		want    bool
	}{
		{load{writes: mostWaiting - 1}, time.Second, false},
		{load{writes: mostWaiting}, time.Second, true},
		{load{writes: 1, bytes: mostWaitingBytes - 1}, time.Second, false},
		{load{writes: 1, bytes: mostWaitingBytes}, time.Second, true},
		{load{writes: fullGroup - 1, round: time.Minute}, 0, false}, // a slow cluster is no flood
		{load{writes: 8 * fullGroup, round: time.Second}, time.Second, false},
		{load{writes: 9 * fullGroup, round: time.Second}, time.Second, true},
		{load{writes: 9, bytes: 9 * mostBytes, round: time.Second}, time.Second, true},
	} {
		if got := c.refuses(c.maxWait); got != c.want {
			t.Errorf("%+v with a patience of %v: %v", c.load, c.maxWait, got)
		}
	}
}

// Each write is cut once, and one that must be alone is.
func TestQueueCutGroups(t *testing.T) {
	g := &writes{}
	for i, size := range []int{1, -2, 3, -4, mostBytes, 6, 7} { // below 0 stands for alone
		w := &write{size: max(size, -size), alone: size < 0, sent: i}
		g.waiting, g.bytes = append(g.waiting, w), g.bytes+w.size
	}
	var got []int
	for len(g.waiting) > 0 {
		for _, w := range g.cutLocked() {
			got = append(got, w.sent)
		}
		got = append(got, -1)
	}
	if want := []int{0, 2, -1, 1, -1, 3, -1, 4, -1, 5, 6, -1}; !slices.Equal(got, want) || g.bytes != 0 {
		t.Errorf("the groups are %v, and %d bytes are left", got, g.bytes)
	}
}
