package listen

import (
	"errors"
	"log/slog"
	"net"
	"time"
)

// A Steady listener accepts until it is closed. It retries after every other failure: the process may be out of files,
// or the kernel out of memory, for a moment. A node that gave up then would stay unreachable.
type Steady struct {
	net.Listener
	Log  *slog.Logger
	Says string // for people: the consequence if no connection is accepted
}

// Again is the interval at which the failure to accept is logged again, since it may last for days.
const Again = time.Minute

// Accept is net.Listener's. Its only error is net.ErrClosed.
func (l Steady) Accept() (net.Conn, error) {
	var said time.Time
	for wait := 50 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		c, err := l.Listener.Accept()
		if err == nil || errors.Is(err, net.ErrClosed) {
			return c, err
		}
		if time.Since(said) >= Again {
			l.Log.Warn(l.Says, "address", l.Addr().String(), "error", err)
			said = time.Now()
		}
		time.Sleep(wait)
	}
}
