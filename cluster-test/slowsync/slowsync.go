// Package slowsync gives a program a disk whose syncs take a set time, the same on every machine.
//
// The kernel stops each fsync and fdatasync of the program, and this process answers it when the time
// is over. Nothing is synced. Reads and writes keep their speed, so it is fit for
// benchmarks. The program need not know of it, and its load does not delay the answers. It takes no root.
package slowsync

import (
	"fmt"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A Disk answers the syncs of the programs that were started on it. Syncs do not wait for each other.
// On the zero Disk they take no time.
type Disk struct {
	takes   atomic.Int64 // nanoseconds
	stalled atomic.Bool
	closed  atomic.Bool
	syncs   atomic.Int64
	serving sync.WaitGroup
}

// Taking returns a disk whose syncs take so long, or nil for no time.
func Taking(takes time.Duration) (d *Disk) {
	if takes > 0 {
		d = &Disk{}
		d.Set(takes)
	}
	return d
}

// Set says how long each sync takes from now on.
func (d *Disk) Set(takes time.Duration) { d.takes.Store(int64(takes)) }

// Stall lets no sync end, or lets them end again.
func (d *Disk) Stall(on bool) { d.stalled.Store(on) }

// Syncs counts the syncs that were answered.
func (d *Disk) Syncs() int64 { return d.syncs.Load() }

// Close ends the answers. The programs must have ended: their syncs would fail.
func (d *Disk) Close() {
	if d != nil {
		d.closed.Store(true)
		d.serving.Wait()
	}
}

// Start starts cmd. The syncs of its process, and of that one's children, go to the disk.
func (d *Disk) Start(cmd *exec.Cmd) error {
	started := make(chan error)
	d.serving.Go(func() {
		// A child inherits the filter of the thread that starts it. That thread is never unlocked, so
		// no other goroutine of this process gets the filter.
		runtime.LockOSThread()
		listener, err := filterThread()
		if err != nil {
			started <- fmt.Errorf("intercept the syncs of a program, which takes Linux 5.0 with seccomp: %w", err)
			return
		}
		defer unix.Close(listener)
		err = cmd.Start()
		started <- err
		if err == nil {
			d.serve(listener)
		}
	})
	return <-started
}

// filterThread has the kernel report the syncs of the calling thread to the returned descriptor.
func filterThread() (listener int, err error) {
	program := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // the number of the call
	for _, call := range []uint32{unix.SYS_FSYNC, unix.SYS_FDATASYNC} {
		program = append(program,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: call, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF})
	}
	program = append(program, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW})
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	whole := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&whole)))
	if errno != 0 {
		return 0, errno
	}
	return int(fd), nil
}

// notice and reply are the kernel's seccomp_notif and seccomp_notif_resp. A reply of zeros is success.
type (
	notice struct {
		id uint64
		_  [72]byte
	}
	reply struct {
		id uint64
		_  [16]byte
	}
)

const look = 20 * time.Millisecond // how soon Close and the end of a stall are noticed

func (d *Disk) serve(listener int) {
	var answering sync.WaitGroup
	defer answering.Wait()
	for !d.closed.Load() {
		if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}, int(look.Milliseconds())); n <= 0 {
			continue
		}
		var call notice
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call))); errno != 0 {
			continue // the caller was killed meanwhile
		}
		answering.Go(func() {
			d.wait()
			d.syncs.Add(1)
			unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&reply{id: call.id})))
		})
	}
}

// wait lasts as long as one sync. Go's timers would add up to a millisecond.
func (d *Disk) wait() {
	left := unix.NsecToTimespec(d.takes.Load())
	for unix.Nanosleep(&left, &left) == unix.EINTR {
	}
	for d.stalled.Load() && !d.closed.Load() {
		time.Sleep(look)
	}
}
