package maintenance

import (
	"fmt"
	"slices"
	"testing"
)

// Segments from the last saved snapshot onwards are retained, however many there are.
func TestPurgeableSegments(t *testing.T) {
	var segments []string
	for i := range 6 {
		segments = append(segments, fmt.Sprintf("%016x-%016x.wal", i, 100*i))
	}
	for _, tt := range []struct{ saved, keep, gone int }{{0, 1, 0}, {100, 1, 0}, {101, 1, 1}, {350, 1, 3}, {900, 1, 5}, {900, 4, 2}, {900, 0, 0}, {900, 7, 0}} {
		snapshots := []string{fmt.Sprintf("%016x-%016x.snap", 2, tt.saved), fmt.Sprintf("%016x.snap.db", 999), "db"}
		if got := purgeableSegments(append(slices.Clone(segments), "1.tmp"), snapshots, tt.keep); !slices.Equal(got, segments[:tt.gone]) {
			t.Errorf("%+v: purges %v", tt, got)
		}
	}
}
