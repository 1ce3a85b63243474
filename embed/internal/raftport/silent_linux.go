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

// giveUpAfter makes the kernel end the connections of a listener when sent data
// stay unacknowledged for d. Accepted connections inherit this socket option.
func giveUpAfter(d time.Duration) func(network, address string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var err error
		if e := c.Control(func(fd uintptr) { err = setGiveUp(int(fd), d) }); e != nil {
			return e
		}
		return err
	}
}

func setGiveUp(fd int, d time.Duration) error {
	return os.NewSyscallError("setsockopt", unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d/time.Millisecond)))
}

// BoundCalls looks each second for connections that this member made to others, and
// sets the given TCP user timeout on them. etcd has no hook for these connections, so
// BoundCalls searches the file descriptors of the process.
func BoundCalls(life context.Context, peerURLs func() []string, silence time.Duration) {
	t := time.NewTimer(probeEvery)
	defer t.Stop()
	for {
		select {
		case <-life.Done():
			return
		case <-t.C:
		}
		began := time.Now()
		if others := addrsOf(peerURLs()); len(others) > 0 {
			boundCallsTo(others, silence)
		}
		// Limit this search to a hundredth of a core, even in a process with very
		// many open files.
		t.Reset(max(probeEvery, 100*time.Since(began)))
	}
}

// addrsOf returns the addresses of the other members. Host names are left out:
// their addresses are not known here.
func addrsOf(peerURLs []string) map[netip.AddrPort]bool {
	others := map[netip.AddrPort]bool{}
	for _, s := range peerURLs {
		if u, err := url.Parse(s); err == nil {
			if a, err := netip.ParseAddrPort(u.Host); err == nil {
				others[netip.AddrPortFrom(a.Addr().Unmap(), a.Port())] = true
			}
		}
	}
	return others
}

func boundCallsTo(others map[netip.AddrPort]bool, d time.Duration) {
	dir, err := os.Open("/proc/self/fd")
	if err != nil {
		return // no /proc here: connections end when TCP gives them up
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(-1)
	for _, name := range names {
		if fd, err := strconv.Atoi(name); err == nil && others[remoteOf(fd)] {
			boundCall(fd, others, d)
		}
	}
}

// boundCall works on a duplicate of fd, since that number may be reused for another
// file at any time.
func boundCall(fd int, others map[netip.AddrPort]bool, d time.Duration) {
	own, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(own)
	if !others[remoteOf(own)] {
		return
	}
	if ms, err := unix.GetsockoptInt(own, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT); err != nil || ms != 0 {
		return
	}
	probe := int(probeEvery / time.Second)
	unix.SetsockoptInt(own, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
	unix.SetsockoptInt(own, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, probe)
	unix.SetsockoptInt(own, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, probe)
	setGiveUp(own, d) // last, because a set timeout marks the connection as handled
}

// remoteOf returns the remote address of a TCP connection, or the zero value.
func remoteOf(fd int) netip.AddrPort {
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
