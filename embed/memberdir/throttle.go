package memberdir

import (
	"context"
	"io"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// throttle pauses background work while clients write. The work and the writes share the disk and the processors. A
// sync of any file delays the sync of the WAL, and so delays the write that waits for the WAL. After each burst of
// work, throttle pauses for sixteen times as long as the burst took, so the work runs for one seventeenth of the time.
// Without writes there are no pauses.
type throttle struct {
	ctx        context.Context
	writes     func() uint64 // grows with each write
	seen       uint64
	lastWrite  time.Time
	burstStart time.Time
	Urgent     func() bool // if set and it returns true, the work does not pause
}

const (
	minBurst    = 100 * time.Microsecond // no pause follows a shorter burst of work
	pauseFactor = 16
	maxPause    = 100 * time.Millisecond // the longest pause, which bounds the delay on a slow disk
	idleTimeout = time.Second
)

// NewThrottle returns a throttle for work that ends with ctx. writes must return a counter that grows with each write
// of a client.
func NewThrottle(ctx context.Context, writes func() uint64) *throttle {
	return &throttle{ctx: ctx, writes: writes, seen: writes(), burstStart: time.Now()}
}

// yield pauses the work if clients are writing. The work must call it often, and must stop if it returns an error. A
// nil throttle never pauses.
func (t *throttle) yield() error {
	if t == nil {
		return nil
	}
	if t.ctx.Err() != nil {
		return context.Cause(t.ctx)
	}
	now := time.Now()
	worked := now.Sub(t.burstStart)
	if worked < minBurst {
		return nil
	}
	if w := t.writes(); w != t.seen {
		t.seen, t.lastWrite = w, now
	}
	if now.Sub(t.lastWrite) < idleTimeout && (t.Urgent == nil || !t.Urgent()) {
		if !wait.Sleep(t.ctx, min(pauseFactor*worked, maxPause)) {
			return context.Cause(t.ctx)
		}
	}
	t.burstStart = time.Now()
	return nil
}

// throttledReader pauses between reads.
type throttledReader struct {
	r        io.Reader
	throttle *throttle
}

func (r throttledReader) Read(b []byte) (int, error) {
	if err := r.throttle.yield(); err != nil {
		return 0, err
	}
	return r.r.Read(b)
}
