// Package stranger treats an open port as a caller without a key could: it holds connections, and
// sends garbage.
package stranger

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Deeds are what strangers did.
type Deeds struct {
	opened, kept, thrown atomic.Int64
}

func (d *Deeds) String() string {
	return fmt.Sprintf("strangers opened %d connections, had %d in the end, and threw garbage %d times", d.opened.Load(), d.kept.Load(), d.thrown.Load())
}

const (
	opening = 200 // connections a second at one port
	pace    = 50 * time.Millisecond
)

// Crowd tries to hold that many connections until ctx ends. Half of them say
// nothing, half one byte a second. It reopens closed connections. It stays on its thread.
func (d *Deeds) Crowd(ctx context.Context, port netip.AddrPort, n int) {
	conns := make([]*net.TCPConn, n)
	defer func() {
		for _, c := range conns {
			if c != nil {
				if !closed(c) {
					d.kept.Add(1)
				}
				c.Close()
				time.Sleep(time.Millisecond) // the switch has one processor for farewells and for all else
			}
		}
	}()
	t := time.NewTicker(time.Second / opening)
	defer t.Stop()
	for i := 0; ; i = (i + 1) % n {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
		if c := conns[i]; c != nil && !closed(c) {
			if i%2 == 0 {
				c.Write([]byte{'G'})
			}
			continue
		}
		if conns[i] != nil {
			conns[i].Close()
		}
		conns[i] = dial(port)
		d.opened.Add(1)
	}
}

// dial returns nil if nobody answers.
func dial(port netip.AddrPort) *net.TCPConn {
	d := net.Dialer{Timeout: time.Second}
	c, err := d.Dial("tcp4", port.String())
	if err != nil {
		return nil
	}
	return c.(*net.TCPConn)
}

// closed says whether the other end has closed the connection.
func closed(c *net.TCPConn) bool {
	raw, err := c.SyscallConn()
	if err != nil {
		return true
	}
	over := false
	err = raw.Read(func(fd uintptr) bool {
		n, _, err := unix.Recvfrom(int(fd), make([]byte, 1), unix.MSG_PEEK|unix.MSG_DONTWAIT)
		over = (n == 0 && err == nil) || (err != nil && err != unix.EAGAIN)
		return true
	})
	return err != nil || over
}

// Throw sends one piece of garbage after the other, each by a connection of its own
// and as a datagram, until ctx ends. It stays on its thread.
func (d *Deeds) Throw(ctx context.Context, port netip.AddrPort, garbage [][]byte) {
	var late net.Conn // closed when the next one is, so that both ends have time
	defer func() {
		if late != nil {
			late.Close()
		}
	}()
	udp, err := net.Dial("udp4", port.String())
	if err == nil {
		defer udp.Close()
	}
	t := time.NewTicker(pace)
	defer t.Stop()
	for i := 0; ; i++ {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
		g := garbage[i%len(garbage)]
		if udp != nil {
			udp.Write(g[:min(len(g), 60_000)])
		}
		c := dial(port)
		if c == nil {
			continue
		}
		c.SetDeadline(time.Now().Add(time.Second))
		if i%len(garbage) == 0 {
			tls.Client(c, &tls.Config{InsecureSkipVerify: true}).HandshakeContext(ctx)
		} else {
			c.Write(g)
		}
		if late != nil {
			late.Close()
		}
		late = c
		d.thrown.Add(1)
	}
}
