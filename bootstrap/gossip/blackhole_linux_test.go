package gossip

import (
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"
)

// blackHole returns an address that drops connection attempts, because its backlog is full. Only Linux does that.
func blackHole(t *testing.T) netip.AddrPort {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	raw.Control(func(fd uintptr) { err = syscall.Listen(int(fd), 0) })
	if err != nil {
		t.Fatal(err)
	}
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if c, err := net.DialTimeout("tcp", l.Addr().String(), 100*time.Millisecond); err == nil {
		c.Close()
		t.Fatal("it answers")
	}
	return l.Addr().(*net.TCPAddr).AddrPort()
}

// TestGossipCloseCancelsDials calls Close during a dial to an unreachable address.
func TestGossipCloseCancelsDials(t *testing.T) {
	t.Parallel()
	a := blackHole(t)
	n := startTuned(t, longTCPTimeout, a)
	for called := false; !called; time.Sleep(time.Millisecond) {
		n.joiner.mu.Lock()
		called = n.joiner.busy[a]
		n.joiner.mu.Unlock()
	}
	assertClosesPromptly(t, n)
}
