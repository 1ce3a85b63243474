package listen_test

import (
	"bytes"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/listen"
)

// exhaustedListener simulates file descriptor exhaustion until the given time.
type exhaustedListener struct {
	net.Listener
	until time.Time
}

func (f exhaustedListener) Accept() (net.Conn, error) {
	if time.Now().Before(f.until) {
		return nil, errors.New("too many open files")
	}
	return nil, net.ErrClosed
}

func (exhaustedListener) Addr() net.Addr { return &net.TCPAddr{} }

// A full day of descriptor exhaustion logs at most one warning per minute.
func TestAcceptWarningIsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		l := listen.Retrying{
			Listener: exhaustedListener{until: time.Now().Add(24 * time.Hour)},
			Log:      slog.New(slog.NewTextHandler(&b, nil)),
			Warning:  "nobody gets in",
		}
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Error(err)
		}
		if n := strings.Count(b.String(), "nobody gets in"); n < 1 || n > 24*60 {
			t.Errorf("logged %d warnings", n)
		}
	})
}
