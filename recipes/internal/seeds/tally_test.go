//go:build full

package seeds_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/node/nodetest"
)

// minOccurrences is how often each thing has to happen: a run in which it happened more
// rarely proves nothing.
const minOccurrences = 20

// A tally sums what happened over all seeds.
type tally struct {
	mu       sync.Mutex
	n        map[string]int
	injected map[nodetest.Fault]int
}

func newTally() *tally {
	return &tally{n: map[string]int{}, injected: map[nodetest.Fault]int{}}
}

func (t *tally) add(n map[string]int, injected map[nodetest.Fault]int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, c := range n {
		t.n[k] += c
	}
	for k, c := range injected {
		t.injected[k] += c
	}
}

func (t *tally) String() string {
	var s strings.Builder
	for _, k := range slices.Sorted(maps.Keys(t.n)) {
		fmt.Fprintf(&s, "%s %d, ", k, t.n[k])
	}
	return s.String() + fmt.Sprintf("faults that reached callers: %v", t.injected)
}

// coverageGaps returns the events that occurred fewer than minCount times.
func (t *tally) coverageGaps(required []string, minCount int) (why []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range []nodetest.Fault{nodetest.Delay, nodetest.Error, nodetest.Unknown, nodetest.LostWatch, nodetest.Compaction, nodetest.NoLeader} {
		if t.injected[f] < minCount {
			why = append(why, fmt.Sprintf("fault %s reached a caller %d times, fewer than %d", f, t.injected[f], minCount))
		}
	}
	for _, what := range required {
		if t.n[what] < minCount {
			why = append(why, fmt.Sprintf("%q happened %d times, fewer than %d", what, t.n[what], minCount))
		}
	}
	return why
}

func TestCoverageGaps(t *testing.T) {
	full := func() *tally {
		t := newTally()
		for _, f := range []nodetest.Fault{nodetest.Delay, nodetest.Error, nodetest.Unknown, nodetest.LostWatch, nodetest.Compaction, nodetest.NoLeader} {
			t.injected[f] = minOccurrences
		}
		t.n["lost"] = minOccurrences
		return t
	}
	if why := full().coverageGaps([]string{"lost"}, minOccurrences); len(why) != 0 {
		t.Errorf("a full run is void: %q", why)
	}
	for _, f := range []nodetest.Fault{nodetest.Delay, nodetest.Error, nodetest.Unknown, nodetest.LostWatch, nodetest.Compaction, nodetest.NoLeader} {
		x := full()
		x.injected[f]--
		if why := x.coverageGaps(nil, minOccurrences); len(why) != 1 || !strings.Contains(why[0], string(f)) {
			t.Errorf("with too little of %s: %q", f, why)
		}
	}
	x := full()
	x.n["lost"]--
	if why := x.coverageGaps([]string{"lost"}, minOccurrences); len(why) != 1 || !strings.Contains(why[0], "lost") {
		t.Errorf("with too few losses: %q", why)
	}
	if why := newTally().coverageGaps([]string{"lost"}, minOccurrences); len(why) != 7 {
		t.Errorf("an empty run: %q", why)
	}
}
