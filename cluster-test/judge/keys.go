package judge

import (
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds of observations made through copies of keys. Items are those of Event.
const (
	Turn   = "turn"   // a reader was told changes, up to the revision N; Items, if Live: what all of them add up to
	Stored = "stored" // Items: what the store had at the revision N
)

// Keys judges copies of keys: the changes that a reader got must add up to the store.
//
// It demands:
//   - At each reported revision the changes add up to the store, also after lost watches and
//     compactions.
func Keys(h []history.Op) Verdict {
	v := newVerdict(h)
	stored := map[int64]history.Op{}
	for _, o := range h {
		if o.Kind == Stored && o.Result == history.OK {
			stored[o.N] = o
		}
	}
	last := map[string]history.Op{}
	for _, o := range h {
		switch {
		case o.Kind == Put || o.Kind == Delete:
			v.count(o)
		case o.Kind != Turn:
		default:
			v.Counts["turns"]++
			if was := last[o.Process]; o.N < was.N {
				v.broken("a copy of keys never goes back", "%v, after %v", o, was)
			}
			last[o.Process] = o
			is, ok := stored[o.N]
			if !o.Live || !ok {
				continue
			}
			v.Counts[added]++
			if !slices.Equal(o.Items, is.Items) {
				v.broken("what a reader was told, added up, is the store", "%v, but there was %v", o, is)
			}
		}
	}
	return *v
}

const added = "turns compared with the store"
