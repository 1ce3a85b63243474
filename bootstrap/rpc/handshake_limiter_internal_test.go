package rpc

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

// pipes is a listener whose callers have each sent one byte. All come from one address.
type pipes struct{ net.Listener }

func (pipes) Accept() (net.Conn, error) {
	ours, theirs := net.Pipe()
	go theirs.Write([]byte{1}) // returns when ours is closed
	return ours, nil
}

// A connection waits a second for a permit, and gets the first that is released.
func TestConnectionWaitsForPermit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newHandshakeLimiter(pipes{}, nil)
		var all []net.Conn
		accept := func() net.Conn {
			c, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, c)
			return c
		}
		read := func(c net.Conn) (time.Duration, error) {
			began := time.Now()
			_, err := c.Read(make([]byte, 1))
			return time.Since(began), err
		}
		for range maxConnsPerHost {
			if took, err := read(accept()); took != 0 || err != nil {
				t.Fatalf("with a free permit: %v after %v", err, took)
			}
		}
		time.AfterFunc(permitTimeout/2, all[0].(*limitedConn).release) // its caller has shown a certificate
		if took, err := read(accept()); took != permitTimeout/2 || err != nil {
			t.Errorf("a permit is free after %v: %v after %v", permitTimeout/2, err, took)
		}
		if took, err := read(accept()); took != permitTimeout || !errors.Is(err, errNoPermit) {
			t.Errorf("no permit is free: %v after %v", err, took)
		}
		closed := accept()
		time.AfterFunc(time.Millisecond, func() { closed.Close() })
		if took, err := read(closed); took != time.Millisecond || err == nil {
			t.Errorf("it is closed while it waits: %v after %v", err, took)
		}
		for _, c := range all {
			c.Close()
		}
		if len(l.hosts) != 0 || len(l.all) != 0 {
			t.Errorf("all are closed, and %d permits of %d addresses are taken", len(l.all), len(l.hosts))
		}
	})
}

// Permits are limited both per address and in total.
func TestPermitsPerHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newHandshakeLimiter(pipes{}, nil)
		for host := range byte(maxConns/maxConnsPerHost + 1) {
			got := 0
			for range maxConnsPerHost + 1 {
				if _, ok := l.acquire(netip.AddrFrom4([4]byte{10, 0, 0, host}), nil); ok {
					got++
				}
			}
			if want := min(maxConnsPerHost, maxConns-int(host)*maxConnsPerHost); got != want {
				t.Errorf("address %d has %d permits, want %d", host, got, want)
			}
		}
	})
}
