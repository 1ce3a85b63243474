//go:build linux && amd64

package kernel

import (
	"encoding/binary"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

type errno = syscall.Errno

var native = binary.NativeEndian

// ptr returns argument i as a pointer. It may point into the caller's stack, so it must not be stored.
func ptr(c *call, i int) unsafe.Pointer {
	if c.Stack[i] != nil {
		return c.Stack[i]
	}
	return *(*unsafe.Pointer)(unsafe.Pointer(&c.A[i]))
}

func bytesAt(c *call, i int) []byte  { return unsafe.Slice((*byte)(ptr(c, i)), c.A[i+1]) }
func stringAt(c *call, i int) string { return unix.BytePtrToString((*byte)(ptr(c, i))) }

// call answers one system call of a process.
func (w *World) call(c call) (uintptr, errno) {
	p := w.procs[pid()-firstPID]
	setPID(0)
	defer setPID(p.pid)
	switch c.Trap {
	case unix.SYS_SOCKET:
		return p.socket(int(c.A[0]), int(c.A[1])&0xf, int(c.A[2]))
	case unix.SYS_CLOCK_GETTIME:
		t := p.m.uptime()
		if c.A[0] == unix.CLOCK_REALTIME {
			t = time.Duration(p.m.wall().UnixNano())
		}
		*(*unix.Timespec)(ptr(&c, 1)) = unix.NsecToTimespec(int64(t))
		return 0, 0
	case unix.SYS_UNAME:
		u := (*unix.Utsname)(ptr(&c, 0))
		*u = unix.Utsname{}
		copy(u.Nodename[:], p.m.Name)
		return 0, 0
	case unix.SYS_PRLIMIT64:
		if c.A[3] != 0 {
			*(*unix.Rlimit)(ptr(&c, 3)) = unix.Rlimit{Cur: 1 << 16, Max: 1 << 16}
		}
		return 0, 0
	case unix.SYS_SENDFILE, unix.SYS_SPLICE, unix.SYS_COPY_FILE_RANGE:
		return 0, unix.EINVAL // Go then reads and writes
	case unix.SYS_PIPE2, unix.SYS_PIDFD_OPEN:
		return 0, unix.ENOSYS // so no child process starts
	case unix.SYS_KILL:
		return 0, unix.EPERM
	}
	if c.A[0] >= firstFD && c.A[0] < firstFD+uintptr(len(w.fds)) && c.Trap != unix.SYS_MMAP {
		n, err := p.socketCall(&c)
		return uintptr(n), err
	}
	return p.fileCall(&c)
}
