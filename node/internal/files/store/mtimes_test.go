package store

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// After any sequence of puts, undos and removals, with any source mtimes, a path whose content changes gets a later
// mtime.
func TestMtimesIncrease(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		var now Base
		var former List
		last := map[string]entry{}
		for range 20 {
			var l List
			base := now
			switch step := r.IntN(6); {
			case step == 0:
				now.List, former = nil, nil
				continue
			case step <= 2 && former != nil:
				l, base.Undo = slices.Clone(former), true
			default:
				for _, path := range []string{"a", "b", "c"} {
					if r.IntN(3) > 0 || (path == "c" && l == nil) {
						l = append(l, entry{Path: path, Size: 1, Parts: []byte{byte(r.IntN(3))}, Time: r.Int64N(3)})
					}
				}
			}
			if r.IntN(10) == 0 { // no machine supplies the list
				base.List = nil
			}
			times := newMtimes(base)
			times.assignAll(l)
			for _, e := range l {
				if was, had := last[e.Path]; had && (e.Time < was.Time || (e.Time == was.Time && e.Parts[0] != was.Parts[0])) {
					t.Fatalf("seed %d: %+v follows %+v", seed, e, was)
				}
				last[e.Path] = e
			}
			former, now = now.List, Base{List: l, Times: times.boundsAfter(l)}
		}
	}
}

// A machine that lacks the former version gets its parts from another one.
func TestRetime(t *testing.T) {
	t.Parallel()
	good := content{"page": "good", "same": "same", "dropped": "back again"}
	source, m := newMachine(t, ""), newMachine(t, "")
	first := source.put(good)
	second := source.put(content{"page": "evil", "same": "same"})
	must(t, m.fetch(t.Context(), second, source.peer(true)))
	m.use(second)
	base := m.base()
	base.Undo = true
	sum, err := released(m.Retime(t.Context(), "x", first, base, Sources{
		Transport: source.server.Client().Transport,
		Peers:     func() []Peer { return []Peer{source.peer(true)} },
	}))
	must(t, err)
	m.checkVersion(sum, good)
	if !stat(t, m.Dir("x", sum), "page").ModTime().After(stat(t, m.Dir("x", second), "page").ModTime()) || len(m.tempEntries()) > 0 {
		t.Errorf("the page has no later time, or %q is left", m.tempEntries())
	}
}
