package memberdir

import (
	"context"
	"io"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// throttle pauses background work while clients write. The work and the writes share the disk and
// the processors. A sync of any file delays the sync of the log, and so delays the write that
// waits for the log. After each burst of work, throttle pauses for sixteen times as long as the
// burst took, so the work runs for one seventeenth of the time. Without writes there are no
// pauses.
type throttle struct {
	ctx    context.Context
	writes func() uint64 // grows with each write
	seen   uint64
	busy   time.Time   // when a write was last seen
	since  time.Time   // when the current burst of work began
	Hurry  func() bool // if set and it returns true, the work does not pause
}

const (
	shortBurst = 100 * time.Microsecond // no pause follows a shorter burst of work
	restFactor = 16
	longRest   = 100 * time.Millisecond // the longest pause, which bounds the delay on a slow disk
	quietAfter = time.Second
)

// NewThrottle returns a throttle for work that ends with ctx. writes must return a counter that
// grows with each write of a client.
func NewThrottle(ctx context.Context, writes func() uint64) *throttle {
	return &throttle{ctx: ctx, writes: writes, seen: writes(), since: time.Now()}
}

// rest pauses the work if clients are writing. The work must call it often, and must stop if
// it returns an error. A nil throttle never pauses.
func (p *throttle) rest() error {
	if p == nil {
		return nil
	}
	if p.ctx.Err() != nil {
		return context.Cause(p.ctx)
	}
	now := time.Now()
	worked := now.Sub(p.since)
	if worked < shortBurst {
		return nil
	}
	if w := p.writes(); w != p.seen {
		p.seen, p.busy = w, now
	}
	if now.Sub(p.busy) < quietAfter && (p.Hurry == nil || !p.Hurry()) {
		if !wait.Sleep(p.ctx, min(restFactor*worked, longRest)) {
			return context.Cause(p.ctx)
		}
	}
	p.since = time.Now()
	return nil
}

// throttledReader pauses between reads.
type throttledReader struct {
	r io.Reader
	p *throttle
}

func (r throttledReader) Read(b []byte) (int, error) {
	if err := r.p.rest(); err != nil {
		return 0, err
	}
	return r.r.Read(b)
}
