//go:build full

package recipes

import (
	"runtime"
	"testing"

	"github.com/quorate/quorate/recipes/internal/session"
)

// A named successor outranks any priority, and the latest one wins.
func TestPreference(t *testing.T) {
	order := []session.Value{{Priority: -1}, {}, {Priority: 3}, {Successor: 5, Priority: -9}, {Successor: 5}, {Successor: 6}}
	for i, a := range order {
		for j, b := range order {
			if got := comparePreference(a, b); got > 0 != (i > j) || got < 0 != (i < j) {
				t.Errorf("preference of %+v to %+v is %d", a, b, got)
			}
		}
	}
}

func TestMatchesName(t *testing.T) {
	e := session.Entry{Key: "/quorate/v1/election/x/1.1", Value: session.Value{Owner: "box2:47:11"}}
	for name, want := range map[string]bool{
		"box2:47:11": true, "box2:47": true, e.Key: true,
		"box2": false, "": false, "box": false, "1.1": false, "box2:47:": false,
	} {
		if matchesName(e, name) != want {
			t.Errorf("%q: %v", name, !want)
		}
	}
	if matchesName(session.Entry{}, "") {
		t.Error("an empty name matches")
	}
}

// An observer's cost per change does not grow with the number of candidates.
func TestObserveManyCandidates(t *testing.T) {
	order := make([]session.Entry, 5000)
	for i := range order {
		order[i] = session.Entry{Rev: int64(i + 1), Value: session.Value{Owner: "a"}}
	}
	const calls = 100
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range calls {
		if c := leaderOf("x", order, session.Limit{}); c.Fence != 1 {
			t.Fatal(c)
		}
	}
	runtime.ReadMemStats(&after)
	if n := (after.TotalAlloc - before.TotalAlloc) / calls; n > 10_000 {
		t.Errorf("leaderOf allocates %d bytes per call", n)
	}
}
