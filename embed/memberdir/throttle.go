package memberdir

import (
	"context"
	"io"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// throttle pauses background work while clients write. Both need the same disk and processors: a
// sync of any file delays the sync of the log, and so the write that waits for it. After each
// stint the work rests sixteen times as long, so it runs for one seventeenth of the time.
// Without writes it does not rest.
type throttle struct {
	ctx    context.Context
	writes func() uint64 // grows with each write
	seen   uint64
	busy   time.Time   // when a write was last seen
	since  time.Time   // when the stint under way began
	Hurry  func() bool // if set and true, the work does not rest
}

const (
	shortStint = 100 * time.Microsecond // shorter stints get no rest
	restFactor = 16
	longRest   = 100 * time.Millisecond // on a slow disk: 512 MiB then rest for a minute
	quietAfter = time.Second
)

// NewThrottle is for work that ends with ctx. The result of writes grows with each write of others.
func NewThrottle(ctx context.Context, writes func() uint64) *throttle {
	return &throttle{ctx: ctx, writes: writes, seen: writes(), since: time.Now()}
}

// rest is to be called again and again during the work, which ends if it returns an error. A
// nil Throttle never rests.
func (p *throttle) rest() error {
	if p == nil {
		return nil
	}
	if p.ctx.Err() != nil {
		return context.Cause(p.ctx)
	}
	now := time.Now()
	worked := now.Sub(p.since)
	if worked < shortStint {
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

// throttledReader rests between reads.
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
