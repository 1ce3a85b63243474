package node

import (
	"testing"

	"github.com/quorate/quorate/node/internal/replace"
)

func TestLostSince(t *testing.T) {
	for _, tt := range [][3]int64{{0, 9, 0}, {4, 9, 5}, {9, 4, 0}, {4, 4 + 1<<40, 0}} {
		if got := replace.LostRevisions(tt[0], tt[1]); got != tt[2] {
			t.Errorf("from %d to %d were lost %d, want %d", tt[0], tt[1], got, tt[2])
		}
	}
}
