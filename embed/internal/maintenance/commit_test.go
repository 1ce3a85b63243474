package maintenance

import (
	"testing"
	"time"
)

// In each sequence of polls, little work stays uncommitted, little work alone is never committed, and the last write
// is followed by exactly one flush within three seconds.
func TestCommitterInAllSequences(t *testing.T) {
	kinds := []appliedWork{{}, {entries: 1, bytes: 100}, {entries: 60}, {entries: 1, bytes: 200 << 10}, {entries: 1, urgent: true}}
	var search func(c commitPolicy, waiting appliedWork, unflushed time.Duration, path []appliedWork)
	search = func(c commitPolicy, waiting appliedWork, unflushed time.Duration, path []appliedWork) {
		w := path[len(path)-1]
		f := c.decide(w)
		waiting.entries += w.entries
		waiting.bytes += w.bytes
		much := w.urgent || waiting.entries >= 100 || waiting.bytes >= 256<<10
		burstEnded := w.entries == 0 && waiting.entries >= 60
		if f.database != (much || burstEnded) {
			t.Fatalf("%v: commits: %t", path, f.database)
		}
		if w.entries > 0 {
			unflushed = commitPollInterval
		} else if unflushed > 0 {
			unflushed += commitPollInterval
		}
		if needless := f.wal && unflushed < 2*time.Second; needless || unflushed >= 3*time.Second {
			t.Fatalf("%v: syncs the WAL: %t, %v after a write", path, f.wal, unflushed)
		}
		if f.database {
			waiting = appliedWork{}
		}
		if f.database || f.wal {
			unflushed = 0
		}
		for i := 0; i < len(kinds) && len(path) < 9; i++ {
			search(c, waiting, unflushed, append(path, kinds[i]))
		}
	}
	search(commitPolicy{}, appliedWork{}, 0, make([]appliedWork, 1, 9))
}
