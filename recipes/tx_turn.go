package recipes

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// maxTurn is how long a turn lasts at most. A turn only saves conflicts, so a function that blocks must not stop the
// others. A bound on the wait instead would release a long wait queue all at once.
const maxTurn = 5 * time.Second

// maxWriters is how many commits of one row may be in flight before others take turns. Only one of them can succeed, and
// a burst of hundreds would overload the member before the first conflict is known.
const maxWriters = 2

// A turnTable runs the transactions that had a conflict on a key one at a time. Otherwise all but one of them would
// waste a raft round for each commit.
type turnTable struct {
	mu      sync.Mutex
	byKey   map[string]*turn
	writers map[string]int // commits in flight, by the keys that they write
}

type turn struct {
	lock  wait.Mutex
	users int // that hold it or wait for it
}

// A heldTurn is the turn of one transaction.
type heldTurn struct {
	end     func()
	expired atomic.Bool // it has passed to the next transaction
}

// await waits for the turn on key until ctx is done, and reports whether others were ahead. The caller must end it.
func (tt *turnTable) await(ctx context.Context, key string) (held *heldTurn, waited bool) {
	tt.mu.Lock()
	t, waited := tt.byKey[key]
	if !waited {
		if tt.byKey == nil {
			tt.byKey = map[string]*turn{}
		}
		t = &turn{lock: wait.NewMutex()}
		tt.byKey[key] = t
	}
	t.users++
	tt.mu.Unlock()
	unlock, err := t.lock.Lock(ctx, "a turn")
	release := sync.OnceFunc(func() {
		if err == nil {
			unlock()
		}
		tt.mu.Lock()
		defer tt.mu.Unlock()
		if t.users--; t.users == 0 {
			delete(tt.byKey, key)
		}
	})
	held = &heldTurn{}
	stop := wait.AfterFunc(maxTurn, func() { held.expired.Store(true); release() })
	held.end = func() { stop(); release() }
	return held, waited
}

// beginCommit returns one of keys on which a transaction must wait, unless it has had its turn. Otherwise it returns "",
// and the caller must call endCommit.
func (tt *turnTable) beginCommit(keys []string, written map[string]*txRow, hasTurn bool) (contended string) {
	tt.mu.Lock()
	defer tt.mu.Unlock()
	for _, key := range keys {
		if !hasTurn && (tt.byKey[key] != nil || tt.writers[key] >= maxWriters) {
			return key
		}
	}
	if tt.writers == nil {
		tt.writers = map[string]int{}
	}
	for key := range written {
		tt.writers[key]++
	}
	return ""
}

func (tt *turnTable) endCommit(written map[string]*txRow) {
	tt.mu.Lock()
	defer tt.mu.Unlock()
	for key := range written {
		if tt.writers[key]--; tt.writers[key] == 0 {
			delete(tt.writers, key)
		}
	}
}
