package api

import (
	"errors"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/values"
	"github.com/quorate/quorate/recipes"
)

const (
	lineInterval     = 2 * time.Second        // between heartbeat lines
	firstLineDelay   = 250 * time.Millisecond // a refusal within this time is sent as an HTTP status, not as a line
	lineWriteTimeout = time.Second            // applies after enableTimeout
)

// A lineWriter writes a long-lived response: one JSON object per line.
type lineWriter struct {
	w     http.ResponseWriter
	mutex chan struct{} // holds a token during a write, which blocks if nobody reads
	last  time.Time     // when the last line was written; guarded by mutex

	client *recipes.Client // reports whether the node has a quorum; may be nil

	started  atomic.Bool
	timedOut atomic.Bool // a write timed out, since the caller did not read

	mu         sync.Mutex
	rc         *http.ResponseController // nil after close
	hasTimeout bool                     // set by enableTimeout
}

func newLineWriter(w http.ResponseWriter) *lineWriter {
	l := &lineWriter{w: w, mutex: make(chan struct{}, 1), rc: http.NewResponseController(w)}
	// The server's timeouts would abort an idle response. A server that cannot set deadlines has no such timeouts.
	l.rc.SetReadDeadline(time.Time{})
	l.rc.SetWriteDeadline(time.Time{})
	h := w.Header()
	h.Set("Cache-Control", "no-store, no-transform")
	h.Set("X-Accel-Buffering", "no") // otherwise nginx would buffer the lines
	return l
}

// send writes v as a line, and flushes it.
func (l *lineWriter) send(v any) error {
	l.mutex <- struct{}{}
	defer func() { <-l.mutex }()
	return l.sendLocked(v)
}

// sendLocked is like send. The caller holds l.mutex.
func (l *lineWriter) sendLocked(v any) error {
	text, err := values.MarshalLine(v)
	if err != nil {
		return err
	}
	l.mu.Lock()
	if l.hasTimeout {
		l.setDeadlineLocked()
	}
	l.mu.Unlock()
	if l.started.CompareAndSwap(false, true) {
		l.w.Header().Set("Content-Type", "application/jsonl")
		l.w.Header().Set("X-Content-Type-Options", "nosniff")
	}
	if _, err = l.w.Write(append(text, '\n')); err == nil {
		err = http.NewResponseController(l.w).Flush()
	}
	l.last = time.Now()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		l.timedOut.Store(true)
	}
	return err
}

// startHeartbeat writes v after the delay first, and then whenever no line was written for lineInterval, until stop is
// called.
func (l *lineWriter) startHeartbeat(first time.Duration, v event) (stop func()) {
	var t *time.Timer
	stopped := false // guarded by mutex
	l.mutex <- struct{}{}
	t = time.AfterFunc(first, func() {
		l.mutex <- struct{}{}
		defer func() { <-l.mutex }()
		idle := time.Since(l.last)
		switch {
		case stopped:
		case idle < lineInterval:
			t.Reset(lineInterval - idle)
		case l.sendLocked(l.markIfStale(v)) == nil:
			t.Reset(lineInterval)
		}
	})
	<-l.mutex
	return func() {
		t.Stop()
		l.mutex <- struct{}{}
		stopped = true
		<-l.mutex
	}
}

// markIfStale marks e as stale while the node cannot confirm a quorum. A waiting caller then gets nothing, and others
// may no longer see an instance.
func (l *lineWriter) markIfStale(e event) event {
	if l.client != nil && l.client.Majority().Err != nil {
		e.Event, e.Stale = "waiting", true
	}
	return e
}

// enableTimeout sets a write timeout, so that a line which nobody reads cannot block the writer for long. The
// timeout restarts for each later line. So a caller that has lost one item, but still reads, keeps
// getting other items.
func (l *lineWriter) enableTimeout() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hasTimeout = true
	l.setDeadlineLocked()
}

// setDeadlineLocked requires l.mu.
func (l *lineWriter) setDeadlineLocked() {
	if l.rc != nil {
		l.rc.SetWriteDeadline(time.Now().Add(lineWriteTimeout))
	}
}

// close must be called before the handler returns, since only the server may use the response writer
// after that.
func (l *lineWriter) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.timedOut.Load() {
		l.rc.SetWriteDeadline(time.Time{}) // another request may come on this connection
	}
	l.rc = nil
}
