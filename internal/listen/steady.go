package listen

import (
	"errors"
	"log/slog"
	"net"
	"time"
)

// A Steady listener accepts until it is closed. No other failure is the last word: the
// process may open no more files, or the kernel has no memory, for a moment, and a
// node that gave up then would be deaf from then on.
type Steady struct {
	net.Listener
	Log  *slog.Logger
	Says string // what it means that nobody gets in, for people
}

// Again is how soon it is said again that nobody gets in: that may last for days.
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
