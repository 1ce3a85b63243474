package embed

import (
	"sync"
	"time"

	"go.uber.org/zap/zapcore"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
)

// fatalHook is what etcd's logger calls after a Fatal or Panic entry, in place of os.Exit or panic. It records the
// first such entry and then parks the calling goroutine forever. For the exception, see etcdpatch.IsSurvivable.
//
// Parking is safe. To other goroutines a parked one is just slow, which etcd must tolerate anyway. It releases no lock
// and runs no deferred call. runtime.Goexit is not safe: it runs etcd's deferred calls, which assume success. For
// example, txn.End lets the backend commit half of an entry with the index that marks it as applied. The restarted
// member would skip the other half.
//
// A parked goroutine is never freed, so a member that died cannot be restarted in this process.
type fatalHook struct {
	once  sync.Once
	dir   string        // the directory of the write-ahead log
	fired chan struct{} // closed once err is set
	err   error
	// onCrash is called, on the panicking goroutine, for a panic that will crash the process.
	onCrash func(error)
	park    func() // never returns
}

func newFatalHook() *fatalHook {
	return &fatalHook{fired: make(chan struct{}), park: func() { select {} }}
}

// OnWrite implements zapcore.CheckWriteHook.
func (h *fatalHook) OnWrite(ce *zapcore.CheckedEntry, fields []zapcore.Field) {
	if etcdpatch.IsSurvivable(ce.Message, etcdpatch.ErrorField(fields)) {
		return
	}
	err := classifyFatal(ce.Message, etcdpatch.ErrorField(fields), h.dir)
	if ce.Level == zapcore.PanicLevel && etcdpatch.Panicking() {
		// etcd's scheduler recovers a Go panic of the apply loop and logs it with Panic. By
		// then the loop's deferred calls have run and released their locks, so parking the
		// goroutine is not safe. The process must exit before the backend's next commit.
		h.record(err)
		if h.onCrash != nil {
			runWithTimeout(func() { h.onCrash(err) })
		}
		panic(ce.Message)
	}
	h.record(err)
	if etcdpatch.InClientRead() {
		// The goroutine may be the program's, which must get its error. The deferred calls of a read write nothing.
		panic(ce.Message)
	}
	h.park()
}

func (h *fatalHook) record(err error) {
	h.once.Do(func() {
		h.err = err
		close(h.fired)
	})
}

// runWithTimeout runs f, and waits at most a second for f to return.
func runWithTimeout(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
	case <-time.After(time.Second):
	}
}
