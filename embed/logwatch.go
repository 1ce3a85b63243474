package embed

import (
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap/zapcore"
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

func newLogWatch(removed *atomic.Bool, lost chan struct{}, renamed, copied func()) zapcore.Core {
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
		time.Sleep(10 * time.Millisecond) // etcd retries at once, and a leader that hands on refuses at once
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
	if err := errorField(fields); err != nil && strings.Contains(err.Error(), "permanently removed") {
		e.removed.Store(true)
	}
	return nil
}

func (e *logWatch) Sync() error { return nil }
