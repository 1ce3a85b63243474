package reexec

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// strays returns the living processes that have the mark and left the group. Unless session is anySession, it returns
// only those of that session. If own is set, it leaves out the processes of runs nested in this one. Each is held by a
// descriptor, so that a signal reaches no other process which gets its number. Processes of other users do not show
// their environment to a user without privileges.
//
// unsure are the processes, of any run or of none, that are in the middle of exec and show no
// environment. strays does not wait for them, since a KILL may be due.
func (r *Run) strays(sc *scan, among []int, session int, own bool) (all []*os.Process, unsure []int) {
	if r.Mark == "" {
		return nil, nil
	}
	for _, pid := range among {
		if pid == os.Getpid() || (session != anySession && !sc.inSession(pid, session)) {
			continue
		}
		marked, known := r.hasMark(sc, pid, own)
		if !known {
			unsure = append(unsure, pid)
		}
		if !marked {
			continue
		}
		p, err := os.FindProcess(pid)
		if err != nil {
			continue
		}
		f := sc.stat(pid)
		marked, known = r.hasMark(sc, pid, own)
		if marked && len(f) > 2 && string(f[2]) != strconv.Itoa(r.Group) {
			all = append(all, p)
			continue
		}
		p.Release()
		if !known {
			unsure = append(unsure, pid)
		}
	}
	return all, unsure
}

func (sc *scan) inSession(pid, session int) bool {
	f := sc.stat(pid)
	return len(f) > 3 && string(f[3]) == strconv.Itoa(session)
}

func (r *Run) hasMark(sc *scan, pid int, own bool) (marked, known bool) {
	env, err := readAtomic("/proc/" + strconv.Itoa(pid) + "/environ")
	if err != nil {
		sc.recordError(err)
		return false, true
	}
	if len(env) == 0 {
		return false, sc.lacksEnvironment(pid)
	}
	for v := range bytes.SplitSeq(env, []byte{0}) {
		if marks, ok := strings.CutPrefix(string(v), markVariable+"="); ok {
			all := strings.Split(marks, ":")
			return slices.Contains(all, r.Mark) && (!own || all[len(all)-1] == r.Mark), true
		}
	}
	return false, true
}

// lacksEnvironment reports whether a process that has shown no environment really has none. Zombies and
// the kernel's threads have no memory. exec enters the address of the code last.
func (sc *scan) lacksEnvironment(pid int) bool {
	const memory, code, envStart, envEnd = 20, 23, 47, 48
	f := sc.stat(pid)
	return len(f) <= envEnd || string(f[memory]) == "0" || (string(f[code]) != "0" && bytes.Equal(f[envStart], f[envEnd]))
}

// readAtomic reads a file in /proc with one system call. An exec between two calls would truncate the text.
func readAtomic(path string) ([]byte, error) {
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer syscall.Close(fd)
	for size := 8 << 10; ; size *= 4 {
		text := make([]byte, size)
		if n, err := syscall.Pread(fd, text, 0); err != nil || n < size {
			return text[:max(n, 0)], err
		}
	}
}

// onlyZombies reports whether all processes left in the group are dead and only wait for their parent to reap them. In
// a container without an init they may wait forever.
func onlyZombies(group int) bool {
	seen := false
	sc := new(scan)
	for _, pid := range sc.processes() {
		f := sc.stat(pid)
		if len(f) < 18 || string(f[2]) != strconv.Itoa(group) {
			continue
		}
		// A dead first thread looks like a zombie while other threads run.
		if s := f[0][0]; (s != 'Z' && s != 'X') || string(f[17]) > "1" {
			return false
		}
		seen = true
	}
	return seen && !sc.incomplete
}

// processes returns the IDs of all processes.
func (sc *scan) processes() (pids []int) {
	dir, err := os.Open("/proc")
	if err != nil {
		sc.recordError(err)
		return nil
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	sc.recordError(err)
	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// recordError ignores most errors, which mean that a process has exited or belongs to another user.
func (sc *scan) recordError(err error) {
	if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM) {
		sc.incomplete = true
	}
}

// stat returns the fields of /proc/PID/stat after the name: state, parent, group, session, …
func (sc *scan) stat(pid int) [][]byte {
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		sc.recordError(err)
		return nil
	}
	return bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:]) // the name may hold anything, parentheses too
}
