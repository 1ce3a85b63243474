//go:build linux && amd64

package kernel

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// firstFD is the first descriptor of a socket. The overlay has the same number.
const firstFD = 1 << 20

// A port is what a socket is bound to.
type port struct {
	domain, typ int
	n           uint64     // a number of TCP or UDP, or the inode of a Unix socket
	addr        netip.Addr // set only for 127.0.0.2 and above, where tests have several nodes with the same number
	name        string     // of an abstract Unix socket
}

var localhost = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// portAt returns the port that s has if it is bound to that address.
func (s *sock) portAt(a netip.AddrPort) port {
	p := port{domain: s.domain, typ: s.typ, n: uint64(a.Port())}
	if a.Addr().IsLoopback() && a.Addr() != localhost {
		p.addr = a.Addr()
	}
	return p
}

// receiver returns the socket of m that gets what s sends to that address, or nil.
func (s *sock) receiver(m *Machine, to netip.AddrPort) *sock {
	for _, bound := range []netip.Addr{to.Addr(), netip.IPv4Unspecified()} {
		if r := m.ports[s.portAt(netip.AddrPortFrom(bound, to.Port()))]; r != nil && r.local.Addr() == bound {
			return r
		}
	}
	return nil
}

type datagram struct {
	from netip.AddrPort
	data []byte
}

type sock struct {
	p             *Process
	m             *Machine
	domain, typ   int
	descs         []*desc
	bound         port
	local, remote netip.AddrPort
	path          string
	options       map[[2]int]int

	listening, connecting bool
	backlog               []*sock
	datagrams             []datagram
	gone                  bool // its kernel knows it no more
	err                   errno
	stream
}

func (p *Process) socket(domain, typ, protocol int) (uintptr, errno) {
	switch {
	case domain != unix.AF_INET && domain != unix.AF_UNIX && domain != unix.AF_NETLINK:
		return 0, unix.EAFNOSUPPORT
	case protocol == unix.IPPROTO_MPTCP:
		return 0, unix.EPROTONOSUPPORT
	case p.m.NoFiles:
		return 0, unix.EMFILE
	}
	return uintptr(p.newDesc(p.newSock(domain, typ))), 0
}

func (p *Process) newSock(domain, typ int) *sock {
	s := &sock{p: p, m: p.m, domain: domain, typ: typ, options: map[[2]int]int{}, stream: stream{rto: firstRTO}}
	p.m.socks = append(p.m.socks, s)
	return s
}

func (p *Process) socketCall(c *call) (int, errno) {
	w, fd := p.m.w, int(c.A[0])
	s := w.desc(fd).s
	if s == nil {
		return 0, unix.EBADF
	}
	switch c.Trap {
	case unix.SYS_READ:
		if s.typ != unix.SOCK_STREAM {
			n, _, err := s.receive(bytesAt(c, 1))
			return n, err
		}
		return s.read(bytesAt(c, 1))
	case unix.SYS_RECVFROM:
		n, from, err := s.receive(bytesAt(c, 1))
		if err == 0 {
			putAddr(c, 4, s, from)
		}
		return n, err
	case unix.SYS_WRITE:
		if s.typ != unix.SOCK_STREAM {
			return s.sendTo(s.remote, bytesAt(c, 1))
		}
		return s.write(bytesAt(c, 1))
	case unix.SYS_WRITEV:
		var all []byte
		for _, v := range unsafe.Slice((*unix.Iovec)(ptr(c, 1)), c.A[2]) {
			all = append(all, unsafe.Slice(v.Base, v.Len)...)
		}
		return s.write(all)
	case unix.SYS_SENDTO:
		if s.domain == unix.AF_NETLINK {
			s.datagrams = append(s.datagrams, datagram{data: p.m.interfaces(bytesAt(c, 1))})
			return int(c.A[2]), 0
		}
		return s.sendTo(inet(c, 4), bytesAt(c, 1))
	case unix.SYS_RECVMSG, unix.SYS_SENDMSG:
		return s.message(c.Trap, (*unix.Msghdr)(ptr(c, 1)))
	case unix.SYS_CLOSE:
		w.closeSocket(fd)
		p.fds = slices.DeleteFunc(p.fds, func(x int) bool { return x == fd })
	case unix.SYS_SHUTDOWN:
		if c.A[1] != unix.SHUT_RD {
			s.shutdown()
		}
	case unix.SYS_FCNTL:
		if c.A[1] == unix.F_DUPFD_CLOEXEC {
			return p.newDesc(s), 0
		}
	case unix.SYS_BIND:
		if s.domain == unix.AF_UNIX {
			return 0, s.bindPath(unixPath(c))
		} else if s.domain == unix.AF_INET {
			return 0, s.bind(inet(c, 1))
		}
	case unix.SYS_LISTEN:
		s.listening = true
	case unix.SYS_ACCEPT4:
		if len(s.backlog) == 0 {
			return 0, unix.EAGAIN
		} else if p.m.NoFiles {
			return 0, unix.EMFILE
		}
		a := s.backlog[0]
		s.backlog = s.backlog[1:]
		putAddr(c, 1, a, a.remote)
		return p.newDesc(a), 0
	case unix.SYS_CONNECT:
		if s.domain == unix.AF_UNIX {
			return 0, s.connectPath(unixPath(c))
		}
		return 0, s.connect(inet(c, 1))
	case unix.SYS_GETSOCKNAME:
		putAddr(c, 1, s, s.local)
	case unix.SYS_GETPEERNAME:
		if s.gone || (s.peer == nil && (s.typ == unix.SOCK_STREAM || !s.remote.IsValid())) {
			return 0, unix.ENOTCONN
		}
		putAddr(c, 1, s, s.remote)
	case unix.SYS_SETSOCKOPT:
		s.options[[2]int{int(c.A[1]), int(c.A[2])}] = int(*(*int32)(ptr(c, 3)))
		s.probe()
	case unix.SYS_GETSOCKOPT:
		s.option([2]int{int(c.A[1]), int(c.A[2])}, ptr(c, 3))
	default:
		must(fmt.Errorf("it lacks the system call %d on a socket", c.Trap))
	}
	return 0, 0
}

func (s *sock) option(o [2]int, value unsafe.Pointer) {
	switch v := (*int32)(value); {
	case o == [2]int{unix.SOL_SOCKET, unix.SO_ERROR} && s.connecting:
		*v = int32(unix.EINPROGRESS)
	case o == [2]int{unix.SOL_SOCKET, unix.SO_ERROR}:
		*v = int32(s.err)
	case o == [2]int{unix.SOL_SOCKET, unix.SO_PEERCRED}:
		*(*unix.Ucred)(value) = unix.Ucred{Pid: int32(s.peer.p.pid)}
	default:
		*v = int32(s.options[o])
	}
}

func inet(c *call, i int) netip.AddrPort { return parseAddr(bytesAt(c, i)) }

func parseAddr(b []byte) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte(b[4:8])), binary.BigEndian.Uint16(b[2:]))
}

func (s *sock) formatAddr(a netip.AddrPort) []byte {
	b := native.AppendUint16(nil, uint16(s.domain))
	switch s.domain {
	case unix.AF_INET:
		b = append(binary.BigEndian.AppendUint16(b, a.Port()), a.Addr().AsSlice()...)
		return append(b, make([]byte, 16-len(b))...)
	case unix.AF_UNIX:
		return append(append(b, s.path...), 0)
	}
	return append(b, make([]byte, 10)...)
}

func putAddr(c *call, i int, s *sock, a netip.AddrPort) {
	if c.A[i] != 0 {
		b, size := s.formatAddr(a), (*uint32)(ptr(c, i+1))
		copy(unsafe.Slice((*byte)(ptr(c, i)), *size), b)
		*size = uint32(len(b))
	}
}

func unixPath(c *call) string {
	path := string(bytesAt(c, 1)[2:])
	if !abstract(path) {
		path, _, _ = strings.Cut(path, "\x00")
	}
	return path
}

// abstract reports whether path is the name of a Unix socket that has no file.
func abstract(path string) bool { return strings.HasPrefix(path, "\x00") }

func unixPort(path string) (port, errno) {
	if abstract(path) {
		return port{domain: unix.AF_UNIX, name: path}, 0
	}
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return port{}, err.(errno)
	}
	return port{domain: unix.AF_UNIX, n: st.Ino}, 0
}

func (s *sock) bindPath(path string) errno {
	if abstract(path) {
		if at, _ := unixPort(path); s.m.ports[at] != nil {
			return unix.EADDRINUSE
		}
	} else if err := unix.Mknod(path, unix.S_IFSOCK|0o755, 0); err == unix.EEXIST {
		return unix.EADDRINUSE
	} else if err != nil {
		return err.(errno)
	}
	s.path = path
	s.bound, _ = unixPort(path)
	s.m.ports[s.bound] = s
	return 0
}

func (s *sock) connectPath(path string) errno {
	at, err := unixPort(path)
	if l := s.m.ports[at]; l != nil && l.listening {
		s.join(l)
	} else if err == 0 {
		err = unix.ECONNREFUSED
	}
	return err
}

func (s *sock) bind(a netip.AddrPort) errno {
	if ip := a.Addr(); !ip.IsUnspecified() && !ip.IsLoopback() && ip != s.m.Addr {
		return unix.EADDRNOTAVAIL
	}
	n := a.Port()
	for n == 0 || (a.Port() == 0 && s.m.ports[s.portAt(netip.AddrPortFrom(a.Addr(), n))] != nil) {
		s.m.nextPort = max(s.m.nextPort+1, 32768)
		n = s.m.nextPort
	}
	at := s.portAt(netip.AddrPortFrom(a.Addr(), n))
	if s.m.ports[at] != nil {
		return unix.EADDRINUSE
	}
	s.m.ports[at], s.bound, s.local = s, at, netip.AddrPortFrom(a.Addr(), n)
	return 0
}

func (s *sock) connect(to netip.AddrPort) errno {
	if !s.local.IsValid() {
		s.bind(netip.AddrPortFrom(netip.IPv4Unspecified(), 0))
	}
	s.remote = to
	if s.local.Addr().IsUnspecified() {
		s.local = netip.AddrPortFrom(s.source(to.Addr()), s.local.Port())
	}
	if s.typ != unix.SOCK_STREAM {
		return 0
	}
	s.connecting = true
	s.syn(firstSYN)
	return unix.EINPROGRESS
}

func (s *sock) source(to netip.Addr) netip.Addr {
	switch bound := s.local.Addr(); {
	case bound.IsLoopback():
		return bound
	case to.IsLoopback():
		return localhost
	}
	return s.m.Addr
}

func (s *sock) sendTo(to netip.AddrPort, b []byte) (int, errno) {
	w, data := s.m.w, append([]byte(nil), b...)
	w.note(data)
	from := netip.AddrPortFrom(s.source(to.Addr()), s.local.Port())
	broadcast := to.Addr().As4()[3] == 255
	for _, m := range w.machines {
		if !broadcast && m != w.machineAt(s.m, to.Addr()) {
			continue
		}
		w.send(path{s.m, m, [2]uint16{from.Port(), to.Port()}}, len(data), 0, func() {
			if r := s.receiver(m, to); r != nil && len(r.datagrams) < 256 {
				r.datagrams = append(r.datagrams, datagram{from, data})
				r.tell(readable)
			}
		})
	}
	return len(data), 0
}

func (s *sock) receive(b []byte) (int, netip.AddrPort, errno) {
	if len(s.datagrams) == 0 {
		return 0, netip.AddrPort{}, unix.EAGAIN
	}
	d := s.datagrams[0]
	s.datagrams = s.datagrams[1:]
	return copy(b, d.data), d.from, 0
}

// message sends or receives a datagram of one buffer, without control messages.
func (s *sock) message(trap uintptr, h *unix.Msghdr) (int, errno) {
	b, name := unsafe.Slice(h.Iov.Base, h.Iov.Len), unsafe.Slice(h.Name, h.Namelen)
	if trap == unix.SYS_SENDMSG {
		return s.sendTo(parseAddr(name), b)
	}
	n, from, err := s.receive(b)
	if err == 0 {
		h.Namelen = uint32(copy(name, s.formatAddr(from)))
		h.Controllen = 0
		h.Flags = 0
	}
	return n, err
}

func (w *World) closeSocket(fd int) {
	d := w.desc(fd)
	s := d.s
	if s == nil {
		return
	}
	d.s, d.closing = nil, true
	s.descs = slices.DeleteFunc(s.descs, func(x *desc) bool { return x == d })
	if len(s.descs) > 0 {
		return
	}
	if s.m.ports[s.bound] == s {
		delete(s.m.ports, s.bound)
	}
	for _, c := range s.backlog {
		c.reset()
	}
	switch {
	case s.peer == nil:
		s.gone = true
	case len(s.in) > 0:
		s.reset()
	default:
		s.shutdown()
	}
}

// interfaces answers the two netlink requests of package net.
func (m *Machine) interfaces(request []byte) (out []byte) {
	message := func(typ uint16, head []byte, attr uint16, value []byte) {
		body := append(native.AppendUint16(native.AppendUint16(head, uint16(4+len(value))), attr), value...)
		out = native.AppendUint32(out, uint32(16+len(body)))
		out = append(append(native.AppendUint16(out, typ), 0, 0), request[8:12]...)
		out = append(append(out, 0, 0, 0, 0), body...)
	}
	for i, name := range []string{"lo\x00\x00", "en0\x00"} {
		flags := uint32(unix.IFF_LOOPBACK)
		ip := netip.AddrFrom4([4]byte{127, 0, 0, 1})
		bits := byte(8)
		if i == 1 {
			flags = unix.IFF_BROADCAST
			ip = m.Addr
			bits = 24
		}
		if native.Uint16(request[4:]) == unix.RTM_GETLINK {
			head := native.AppendUint32(native.AppendUint32(make([]byte, 4), uint32(i+1)), flags|unix.IFF_UP|unix.IFF_RUNNING)
			message(unix.RTM_NEWLINK, append(head, 0, 0, 0, 0), unix.IFLA_IFNAME, []byte(name))
		} else {
			message(unix.RTM_NEWADDR, native.AppendUint32([]byte{unix.AF_INET, bits, 0, 0}, uint32(i+1)), unix.IFA_LOCAL, ip.AsSlice())
		}
	}
	message(unix.NLMSG_DONE, nil, 0, nil)
	return out
}
