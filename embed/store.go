package embed

import (
	"context"
	"fmt"
	"runtime/debug"

	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/quorate/quorate/embed/internal/inprocess"
)

// unreadableDB is the message with which a member dies if a database page is corrupt.
const unreadableDB = "failed to read the database"

// onStorePanic kills the member after a call has panicked in the store.
func (m *Member) onStorePanic(p any) {
	m.fatal.record(classifyFatal(unreadableDB, fmt.Errorf("%v", p), m.fatal.dir))
}

// readStore reads keys for one of the member's own goroutines. A corrupt page kills the member, as in a client's read.
func (m *Member) readStore(key, end []byte, o mvcc.RangeOptions) (*mvcc.RangeResult, error) {
	return inprocess.Call(m.ctx, m.caller(), func(ctx context.Context) (*mvcc.RangeResult, error) {
		return m.srv.KV().Range(ctx, key, end, o)
	})
}

// runAttached runs f, and keeps the server from closing the database meanwhile. It returns early if the member stops.
// If f hits a corrupt page, the member dies, but not the process.
func (m *Member) runAttached(f func() error) error {
	done := make(chan error, 1)
	m.srv.GoAttach(func() { done <- m.catchStorePanic(f) })
	select {
	case err := <-done:
		return err
	case <-m.ctx.Done():
		return context.Cause(m.ctx)
	}
}

// catchStorePanic runs f. If f panics inside the store, the member dies with ErrDamaged. A commit that panics keeps the
// database's write lock, so nothing more is committed.
func (m *Member) catchStorePanic(f func() error) (err error) {
	defer m.caller().RecoverPanic(&err)
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	return f()
}
