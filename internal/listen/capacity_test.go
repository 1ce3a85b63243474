package listen_test

import (
	"net"
	"testing"

	"github.com/quorate/quorate/internal/listen"
)

// caller is a connection from 10.0.0.host.
type caller struct {
	net.Conn
	host byte
}

func (c caller) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, c.host)} }

func TestCapacity(t *testing.T) {
	p := listen.Capacity{Total: 3, PerHost: 2}
	take := func(host byte, want bool) (release func()) {
		t.Helper()
		release, ok := p.Take(caller{host: host})
		if ok != want {
			t.Fatalf("10.0.0.%d gets a permit: %v", host, ok)
		}
		return release
	}
	release := take(1, true)
	take(1, true)
	take(1, false) // it has its share
	take(2, true)
	take(3, false) // all are taken
	release()
	release() // frees no second permit
	take(1, true)
	take(3, false)
}
