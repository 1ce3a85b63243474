package rpc

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// tcpUserTimeout is how long data sent to a member may stay unacknowledged before the
// connection ends. TCP alone would wait for many minutes.
const tcpUserTimeout = 2 * time.Second

func setUserTimeout(c net.Conn) {
	if a, ok := c.(*clientConn); ok {
		c = a.Conn
	}
	s, ok := c.(syscall.Conn)
	if !ok {
		return
	}
	if raw, err := s.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) {
			unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(tcpUserTimeout.Milliseconds()))
		})
	}
}
