package embed

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"go.uber.org/zap/zapcore"

	"github.com/quorate/quorate/embed/internal/failure"
)

// lastWord is what etcd's logger calls after a Fatal or Panic entry, in place of
// os.Exit or panic. It records the first such entry and then holds (blocks) the
// calling goroutine for ever. For the exception, see outlasts.
//
// Holding is safe. To every other goroutine a held goroutine is just slow, which etcd
// must tolerate anyway. A held goroutine releases no lock and runs no deferred call.
// runtime.Goexit is not safe: it runs the deferred calls, and etcd's deferred calls
// assume success. For example, txn.End lets the backend commit half of an entry with
// the index that marks it as applied. The restarted member would skip the other half.
//
// A held goroutine is never freed. That is why a member that died cannot be started
// again in this process.
type lastWord struct {
	once sync.Once
	dir  string        // the directory of the write-ahead log
	said chan struct{} // closed once err is set
	err  error
	// doomed is called, on the panicking goroutine, for a panic that will end the process.
	doomed func(error)
	hold   func() // never returns
}

func newLastWord() *lastWord {
	return &lastWord{said: make(chan struct{}), hold: func() { select {} }}
}

// OnWrite implements zapcore.CheckWriteHook.
func (w *lastWord) OnWrite(ce *zapcore.CheckedEntry, fields []zapcore.Field) {
	if outlasts(ce.Message, errorField(fields)) {
		return
	}
	err := classify(ce.Message, errorField(fields), w.dir)
	if ce.Level == zapcore.PanicLevel && panicking() {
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
	w.hold()
}

// outlasts reports whether etcd may go on after a fatal entry. That is so if it had no file descriptor for work
// that its next snapshot does again. A snapshot only lets the log get shorter, and the log has every write.
// etcd then unlocks segments that a start still needs, but purge keeps them.
func outlasts(msg string, cause error) bool {
	return failure.IsNoFiles(cause) && (msg == "failed to save snapshot" || msg == "failed to release wal" || msg == "failed to release Raft wal")
}

func (w *lastWord) say(err error) {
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

// panicking reports whether this goroutine is inside a deferred call of a Go
// panic. That is still true after the deferred call has recovered.
func panicking() bool {
	pcs := make([]uintptr, 256)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs)])
	for {
		f, more := frames.Next()
		if f.Function == "runtime.gopanic" {
			return true
		}
		if !more {
			return false
		}
	}
}

func errorField(fields []zapcore.Field) error {
	for _, f := range fields {
		if f.Type == zapcore.ErrorType {
			if err, ok := f.Interface.(error); ok {
				return err
			}
		}
		if f.Key == "panic" { // what etcd recovered
			if f.Type == zapcore.StringType {
				return errors.New(f.String)
			}
			return fmt.Errorf("%v", f.Interface)
		}
	}
	return nil
}
