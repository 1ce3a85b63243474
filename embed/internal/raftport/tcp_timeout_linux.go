package raftport

import (
	"context"
	"net/netip"
	"net/url"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// userTimeoutControl makes the kernel end the connections of a listener when sent data stay unacknowledged for d.
// Accepted connections inherit this socket option.
func userTimeoutControl(d time.Duration) func(network, address string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var err error
		if e := c.Control(func(fd uintptr) { err = setUserTimeout(int(fd), d) }); e != nil {
			return e
		}
		return err
	}
}

func setUserTimeout(fd int, d time.Duration) error {
	return os.NewSyscallError("setsockopt", unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d/time.Millisecond)))
}

// EnforceOutboundTimeouts sets the TCP user timeout on this member's connections to its peers, once a second. etcd has
// no hook for these connections, so it scans the file descriptors of the process.
func EnforceOutboundTimeouts(ctx context.Context, peerURLs func() []string, timeout time.Duration) {
	t := time.NewTimer(keepAliveInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		start := time.Now()
		if peers := peerAddrs(peerURLs()); len(peers) > 0 {
			setPeerTimeouts(peers, timeout)
		}
		// Limit this search to a hundredth of a core, even in a process with very many open files.
		t.Reset(max(keepAliveInterval, 100*time.Since(start)))
	}
}

// peerAddrs returns the addresses of the other members. Host names are left out: their addresses are not known here.
func peerAddrs(peerURLs []string) map[netip.AddrPort]bool {
	peers := map[netip.AddrPort]bool{}
	for _, s := range peerURLs {
		if u, err := url.Parse(s); err == nil {
			if a, err := netip.ParseAddrPort(u.Host); err == nil {
				peers[netip.AddrPortFrom(a.Addr().Unmap(), a.Port())] = true
			}
		}
	}
	return peers
}

func setPeerTimeouts(peers map[netip.AddrPort]bool, d time.Duration) {
	dir, err := os.Open("/proc/self/fd")
	if err != nil {
		return // no /proc here: connections end when TCP gives them up
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(-1)
	for _, name := range names {
		if fd, err := strconv.Atoi(name); err == nil && peers[remoteAddr(fd)] {
			setPeerTimeout(fd, peers, d)
		}
	}
}

// setPeerTimeout works on a duplicate of fd, since that number may be reused for another file at any time.
func setPeerTimeout(fd int, peers map[netip.AddrPort]bool, d time.Duration) {
	dup, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(dup)
	if !peers[remoteAddr(dup)] {
		return
	}
	if ms, err := unix.GetsockoptInt(dup, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT); err != nil || ms != 0 {
		return
	}
	probe := int(keepAliveInterval / time.Second)
	unix.SetsockoptInt(dup, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
	unix.SetsockoptInt(dup, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, probe)
	unix.SetsockoptInt(dup, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, probe)
	setUserTimeout(dup, d) // last, because a set timeout marks the connection as handled
}

// remoteAddr returns the remote address of a TCP connection, or the zero value.
func remoteAddr(fd int) netip.AddrPort {
	sa, err := unix.Getpeername(fd)
	if err != nil {
		return netip.AddrPort{}
	}
	switch sa := sa.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(sa.Addr), uint16(sa.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(sa.Addr).Unmap(), uint16(sa.Port))
	}
	return netip.AddrPort{}
}
