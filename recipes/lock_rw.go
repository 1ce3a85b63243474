package recipes

import "context"

// An RWMutex is a lock for many readers or one writer. The methods of its Mutex are the
// writer's. It is first come, first served: a reader that comes after a waiting writer waits
// too, so nobody starves.
//
// A reader cannot become a writer: if it calls Lock, it waits for itself until ctx ends.
// Release first, then lock, then read again.
type RWMutex struct {
	*Mutex
	reader *Mutex
}

// RWMutex returns the lock of that name with a readers' side. It is the same lock as Mutex
// returns.
func (c *Client) RWMutex(name string, opts ...LockOptions) *RWMutex {
	w, r := c.Mutex(name, opts...), c.Mutex(name, opts...)
	r.req.value.Shared = true
	return &RWMutex{w, r}
}

// RLock waits in line until it holds the lock for reading. In all else it works like Lock.
func (m *RWMutex) RLock(ctx context.Context) (*Held, error) { return m.reader.Lock(ctx) }

// TryRLock takes the lock for reading if it need not wait. Otherwise the error wraps ErrLocked.
// It always asks the server.
func (m *RWMutex) TryRLock(ctx context.Context) (*Held, error) { return m.reader.TryLock(ctx) }

// RDo calls fn while it holds the lock for reading, as Do does for writing.
func (m *RWMutex) RDo(ctx context.Context, fn func(ctx context.Context, h *Held) error) error {
	return m.reader.Do(ctx, fn)
}
