package listen

import (
	"errors"
	"log/slog"
	"net"
	"time"
)

// Retrying is a listener that retries Accept until it is closed. The process may be out of descriptors, or the kernel
// out of memory, for a moment. A node that gave up then would stay unreachable.
type Retrying struct {
	net.Listener
	Log     *slog.Logger
	Warning string // logged while Accept fails
}

// WarnInterval limits how often a failing Accept is logged, since that may last for days.
const WarnInterval = time.Minute

// Accept implements net.Listener. Its only error is net.ErrClosed.
func (l Retrying) Accept() (net.Conn, error) {
	var warnedAt time.Time
	for wait := 50 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		c, err := l.Listener.Accept()
		if err == nil || errors.Is(err, net.ErrClosed) {
			return c, err
		}
		if time.Since(warnedAt) >= WarnInterval {
			l.Log.Warn(l.Warning, "address", l.Addr().String(), "err", err)
			warnedAt = time.Now()
		}
		time.Sleep(wait)
	}
}
