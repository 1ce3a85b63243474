package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// maxTurnWait bounds the wait for a turn. A turn only saves conflicts, so a function that blocks must not stop the others.
const maxTurnWait = 5 * time.Second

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

// await waits for the turn on key, and reports whether others were ahead. The caller must call end, and proceeds even if
// it did not get the turn in time.
func (tt *turnTable) await(ctx context.Context, key string) (end func(), waited bool) {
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
	ctx, cancel := context.WithTimeout(ctx, maxTurnWait)
	defer cancel()
	unlock, err := t.lock.Lock(ctx, "a turn")
	return func() {
		if err == nil {
			unlock()
		}
		tt.mu.Lock()
		defer tt.mu.Unlock()
		if t.users--; t.users == 0 {
			delete(tt.byKey, key)
		}
	}, waited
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
