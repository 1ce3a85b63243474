//go:build linux && amd64

package kernel

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"time"
)

// A Machine has an address, a disk and processes.
type Machine struct {
	Name string
	Addr netip.Addr // change it only while the machine is off
	Dir  string     // for files that no fault befalls
	Disk *Disk

	NoFiles bool // its processes can open no more files or sockets

	w        *World
	on       bool
	booted   time.Duration
	boots    int
	ahead    time.Duration
	procs    []*Process
	ports    map[port]*sock
	nextPort uint16
	socks    []*sock // all that a power cut must silence
}

// Add makes a machine that is off. dir must be on a tmpfs.
func (w *World) Add(name string, addr netip.Addr, dir string) *Machine {
	defer outside()()
	m := &Machine{Name: name, Addr: addr, Dir: dir, w: w}
	m.Disk = newDisk(m, filepath.Join(dir, "disk"))
	w.machines = append(w.machines, m)
	return m
}

// On reports whether the machine has power.
func (m *Machine) On() bool { return m.on }

// SetClock makes the wall clock wrong by that much.
func (m *Machine) SetClock(ahead time.Duration) {
	m.ahead = ahead
	for _, p := range m.procs {
		setWall(p.pid, int64(ahead))
	}
}

func (m *Machine) wall() time.Time       { return Epoch.Add(m.w.Now() + m.ahead) }
func (m *Machine) uptime() time.Duration { return m.w.Now() - m.booted }

// PowerCut ends all processes without a word to other machines, and loses a part of what was not synced.
func (m *Machine) PowerCut() {
	defer outside()()
	for _, s := range m.socks {
		s.gone = true
	}
	m.on, m.socks = false, nil
	for _, p := range slices.Clone(m.procs) {
		p.Kill()
	}
	m.Disk.powerCut()
}

// A Process is one run of a program.
type Process struct {
	// Ended is closed when the process has ended, in whichever way.
	Ended chan struct{}
	// Crash says why, if it has ended by a panic, a bad address or os.Exit. Stack has the calls then.
	Crash, Stack string

	pid   int
	m     *Machine
	dead  bool
	fds   []int // of sockets
	files map[int]*openFile
	maps  [][2]uintptr
}

const firstPID = 1000

// Start switches the machine on if it is off, and runs main as a new process. That ends when main returns.
func (m *Machine) Start(main func()) *Process {
	if !m.on {
		const bootTime = 10 * time.Second
		m.on, m.booted, m.ports = true, m.w.Now()-bootTime, map[port]*sock{}
		m.boots++
	}
	p := &Process{Ended: make(chan struct{}), pid: firstPID + len(m.w.procs), m: m, files: map[int]*openFile{}}
	m.w.procs, m.procs = append(m.w.procs, p), append(m.procs, p)
	setWall(p.pid, int64(m.ahead))
	p.Go(func() {
		main()
		p.Kill()
	})
	return p
}

// Go runs f in the process. If the process ends first, f never returns.
func (p *Process) Go(f func()) {
	defer outside()()
	setPID(p.pid)
	go f()
}

// Runs reports whether the process has not ended. p may be nil.
func (p *Process) Runs() bool { return p != nil && !p.dead }

// Pause is SIGSTOP, or SIGCONT. The machine's kernel goes on.
func (p *Process) Pause(paused bool) {
	if p.Runs() {
		freeze(p.pid, paused)
	}
}

// Kill is SIGKILL: the kernel closes the sockets, and keeps what was written. The goroutines of the
// process never get another turn.
func (p *Process) Kill() {
	if !p.Runs() {
		return
	}
	defer outside()()
	p.dead = true
	freeze(p.pid, true)
	p.m.w.at(p.m.w.Now(), func() { bury(p.pid) }) // later: the caller may be one of them
	p.m.procs = slices.DeleteFunc(p.m.procs, func(o *Process) bool { return o == p })
	for _, fd := range p.fds {
		p.m.w.closeSocket(fd)
	}
	p.closeFiles()
	close(p.Ended)
}

// Exited is the Crash of a process that has called os.Exit.
func Exited(code int) string { return fmt.Sprint("os.Exit with ", code) }

// exit is called by the runtime, in a process that panics or exits.
func (w *World) exit(why any) {
	p := w.procs[pid()-firstPID]
	p.Crash, p.Stack = fmt.Sprint("panic: ", why), string(debug.Stack())
	if code, ok := why.(int); ok {
		p.Crash = Exited(code)
	}
	p.Kill()
	select {}
}

// await lets a system call of the process take time. It never returns if the process ends meanwhile.
func (p *Process) await(d time.Duration) {
	setPID(p.pid)
	time.Sleep(d)
	setPID(0)
}

// must is for the kernel's own use of the tmpfs. An error there is no finding, and ends the run.
func must(err error) {
	if err != nil {
		fmt.Fprintf(os.Stderr, "the simulated kernel has failed: %v\n%s", err, debug.Stack())
		os.Exit(2)
	}
}

// Run runs main as a new process, and waits for its end. It fails if the machine is off, or main does not
// return.
func (m *Machine) Run(main func() error) error {
	if !m.on {
		return errors.New(m.Name + " is off")
	}
	err := errors.New("its process was killed")
	p := m.Start(func() { err = main() })
	<-p.Ended
	if p.Crash != "" {
		return fmt.Errorf("%s\n%s", p.Crash, p.Stack)
	}
	return err
}
