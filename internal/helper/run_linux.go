package helper

import (
	"bytes"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// strays returns the living processes that have the mark and left the group. Unless session is
// anySession, it returns only those of that session. If own is set, it leaves out the processes of
// runs nested in this one. Each is held by a descriptor, so that a signal reaches no other process
// which gets its number. Processes of other users do not show their environment to a user without
// privileges.
func (r *Run) strays(session int, own bool) (all []*os.Process) {
	if r.Mark == "" {
		return nil
	}
	for pid := range processes() {
		if f := stat(pid); session != anySession && (len(f) < 4 || string(f[3]) != strconv.Itoa(session)) {
			continue
		}
		if pid == os.Getpid() || !r.marked(pid, own) {
			continue
		}
		p, err := os.FindProcess(pid)
		if err != nil {
			continue
		}
		if f := stat(pid); r.marked(pid, own) && len(f) > 2 && string(f[2]) != strconv.Itoa(r.Group) {
			all = append(all, p)
		} else {
			p.Release()
		}
	}
	return all
}

func (r *Run) marked(pid int, own bool) bool {
	for v := range bytes.SplitSeq(environment(pid), []byte{0}) {
		if marks, ok := strings.CutPrefix(string(v), markVariable+"="); ok {
			all := strings.Split(marks, ":")
			return slices.Contains(all, r.Mark) && (!own || all[len(all)-1] == r.Mark)
		}
	}
	return false
}

// environment returns the environment of a process; nil if it has ended, or is another user's. In the
// middle of exec a process shows none, and would pass for a stranger. So environment waits for that
// to end, for about a second at most.
func environment(pid int) []byte {
	for range 1000 {
		env, err := readAtOnce("/proc/" + strconv.Itoa(pid) + "/environ")
		if err != nil || len(env) > 0 {
			return env
		}
		// Zombies and the kernel's threads have no memory. exec enters the address of the code last.
		const memory, code, envStart, envEnd = 20, 23, 47, 48
		f := stat(pid)
		if len(f) <= envEnd || string(f[memory]) == "0" || string(f[code]) != "0" && bytes.Equal(f[envStart], f[envEnd]) {
			break
		}
		time.Sleep(time.Millisecond)
	}
	return nil
}

// readAtOnce reads a file of /proc with one call. An exec between two calls would cut the text short.
func readAtOnce(path string) ([]byte, error) {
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

// onlyZombies reports whether all processes left in the group are dead and only wait for their
// parent to reap them. In a container without an init they may wait for ever.
func onlyZombies(group int) bool {
	seen := false
	for pid := range processes() {
		f := stat(pid)
		if len(f) < 18 || string(f[2]) != strconv.Itoa(group) {
			continue
		}
		// A dead first thread looks like a zombie while other threads run.
		if s := f[0][0]; s != 'Z' && s != 'X' || string(f[17]) > "1" {
			return false
		}
		seen = true
	}
	return seen
}

// processes returns the IDs of all processes.
func processes() func(yield func(int) bool) {
	return func(yield func(int) bool) {
		dir, err := os.Open("/proc")
		if err != nil {
			return
		}
		defer dir.Close()
		names, err := dir.Readdirnames(-1)
		if err != nil {
			return
		}
		for _, name := range names {
			if pid, err := strconv.Atoi(name); err == nil && !yield(pid) {
				return
			}
		}
	}
}

// stat returns the fields of /proc/PID/stat after the name: state, parent, group, session, …
func stat(pid int) [][]byte {
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return nil // it has ended meanwhile
	}
	return bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:]) // the name may hold anything, parentheses too
}
