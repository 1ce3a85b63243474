package etcdpatch

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap/zapcore"

	"github.com/quorate/quorate/embed/internal/failure"
)

// logWatch reads events from etcd's log that etcd reports nowhere else: this member
// was removed from the cluster, the connection to another member broke, or a copy of the data
// from the leader has replaced the database, and then the leases. A member
// that was offline during its removal is still in its own member list. It learns of the
// removal only when its peers refuse it.
type logWatch struct {
	zapcore.LevelEnabler
	removed *atomic.Bool
	lost    chan struct{} // is signalled, without blocking, when a connection breaks
	renamed func()        // is called when a copy of the data has got the name of the database
	copied  func()        // is called when a copy of the data has replaced the leases
}

// NewLogWatch returns a core for etcd's logger; see logWatch for its arguments.
func NewLogWatch(removed *atomic.Bool, lost chan struct{}, renamed, copied func()) zapcore.Core {
	return &logWatch{LevelEnabler: zapcore.InfoLevel, removed: removed, lost: lost, renamed: renamed, copied: copied}
}

func (e *logWatch) With([]zapcore.Field) zapcore.Core { return e }

func (e *logWatch) Check(x zapcore.Entry, ce *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	switch x.Message {
	case "server error":
		return ce.AddCore(x, e)
	case "applySnapshot: opened snapshot backend":
		e.renamed()
	case "failed to publish local member to cluster through raft":
		time.Sleep(10 * time.Millisecond) // etcd retries at once, and a leader that transfers leadership refuses at once
	case "restored lease store":
		e.copied()
	case "lost TCP streaming connection with remote peer":
		select {
		case e.lost <- struct{}{}:
		default:
		}
	}
	return ce
}

func (e *logWatch) Write(_ zapcore.Entry, fields []zapcore.Field) error {
	if err := ErrorField(fields); err != nil && strings.Contains(err.Error(), "permanently removed") {
		e.removed.Store(true)
	}
	return nil
}

func (e *logWatch) Sync() error { return nil }

// Outlasts reports whether etcd may go on after a fatal entry. That is so if it had no file descriptor for work
// that its next snapshot does again. A snapshot only lets the log get shorter, and the log has every write.
// etcd then unlocks segments that a start still needs, but purge keeps them.
func Outlasts(msg string, cause error) bool {
	return failure.IsNoFiles(cause) && (msg == "failed to save snapshot" || msg == "failed to release wal" || msg == "failed to release Raft wal")
}

// ErrorField returns the cause in an entry of etcd's log, or nil.
func ErrorField(fields []zapcore.Field) error {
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
