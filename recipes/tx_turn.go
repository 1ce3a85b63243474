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

// A turnTable runs the transactions that had a conflict on a key one at a time. Otherwise all but one of them would
// waste a raft round for each commit.
type turnTable struct {
	mu    sync.Mutex
	byKey map[string]*turn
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

// findContended returns one of keys on which transactions take turns, or "".
func (tt *turnTable) findContended(keys []string) string {
	tt.mu.Lock()
	defer tt.mu.Unlock()
	for _, key := range keys {
		if tt.byKey[key] != nil {
			return key
		}
	}
	return ""
}
