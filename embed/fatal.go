package embed

import (
	"sync"
	"time"

	"go.uber.org/zap/zapcore"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
)

// fatalHook is what etcd's logger calls after a Fatal or Panic entry, in place of os.Exit or panic. It records the
// first such entry and then holds (blocks) the calling goroutine for ever. For the exception, see etcdpatch.Outlasts.
//
// Holding is safe. To every other goroutine a held goroutine is just slow, which etcd
// must tolerate anyway. A held goroutine releases no lock and runs no deferred call.
// runtime.Goexit is not safe: it runs the deferred calls, and etcd's deferred calls
// assume success. For example, txn.End lets the backend commit half of an entry with
// the index that marks it as applied. The restarted member would skip the other half.
//
// A held goroutine is never freed. That is why a member that died cannot be started
// again in this process.
type fatalHook struct {
	once sync.Once
	dir  string        // the directory of the write-ahead log
	said chan struct{} // closed once err is set
	err  error
	// doomed is called, on the panicking goroutine, for a panic that will end the process.
	doomed func(error)
	hold   func() // never returns
}

func newLastWord() *fatalHook {
	return &fatalHook{said: make(chan struct{}), hold: func() { select {} }}
}

// OnWrite implements zapcore.CheckWriteHook.
func (w *fatalHook) OnWrite(ce *zapcore.CheckedEntry, fields []zapcore.Field) {
	if etcdpatch.Outlasts(ce.Message, etcdpatch.ErrorField(fields)) {
		return
	}
	err := classify(ce.Message, etcdpatch.ErrorField(fields), w.dir)
	if ce.Level == zapcore.PanicLevel && etcdpatch.Panicking() {
		// etcd's scheduler recovers a Go panic of the apply loop and logs it with Panic. By
		// then the loop's deferred calls have run and released their locks, so holding the
		// goroutine is not safe. The process must end before the backend's next commit.
		w.say(err)
		if w.doomed != nil {
			saySoon(func() { w.doomed(err) })
		}
		panic(ce.Message)
	}
	w.say(err)
	if etcdpatch.InCallersRead() {
		// The goroutine may be the program's, which must get its error. The deferred calls of a read write nothing.
		panic(ce.Message)
	}
	w.hold()
}

func (w *fatalHook) say(err error) {
	w.once.Do(func() {
		w.err = err
		close(w.said)
	})
}

// saySoon runs f, and waits at most a second for f to return.
func saySoon(f func()) {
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
