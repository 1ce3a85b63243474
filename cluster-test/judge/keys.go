package judge

import (
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of key caches. Items are formatted by [Event].
const (
	CacheUpdate   = "turn"   // a reader received the changes up to the revision N; Items, if Live: the resulting state
	StoreContents = "stored" // Items: what the store had at the revision N
)

// Keys checks key caches: applying the changes that a reader received must reproduce the store.
//
// It requires:
//   - At each reported revision the cache equals the store, also after lost watches and
//     compactions.
func Keys(h []history.Op) Verdict {
	v := newVerdict(h)
	stored := map[int64]history.Op{}
	for _, o := range h {
		if o.Kind == StoreContents && o.Result == history.OK {
			stored[o.N] = o
		}
	}
	last := map[string]history.Op{}
	for _, o := range h {
		switch {
		case o.Kind == Put || o.Kind == Delete:
			v.count(o)
		case o.Kind != CacheUpdate:
		default:
			v.Counts["turns"]++
			if was := last[o.Process]; o.N < was.N {
				v.addViolation("a copy of keys never goes back", "%v, after %v", o, was)
			}
			last[o.Process] = o
			want, ok := stored[o.N]
			if !o.Live || !ok {
				continue
			}
			v.Counts[countCacheComparisons]++
			if !slices.Equal(o.Items, want.Items) {
				v.addViolation("what a reader was told, added up, is the store", "%v, but there was %v", o, want)
			}
		}
	}
	return *v
}

const countCacheComparisons = "turns compared with the store"
