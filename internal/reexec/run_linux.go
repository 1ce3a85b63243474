package reexec

import (
	"bytes"
	"iter"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// strays returns the living processes that have the mark and left the group. Unless session is
// anySession, it returns only those of that session. If own is set, it leaves out the processes of
// runs nested in this one. Each is held by a descriptor, so that a signal reaches no other process
// which gets its number. Processes of other users do not show their environment to a user without
// privileges.
//
// unsure are the processes, of any run or of none, that are in the middle of exec and show no
// environment. strays does not wait for them, since a KILL may be due.
func (r *Run) strays(among iter.Seq[int], session int, own bool) (all []*os.Process, unsure []int) {
	if r.Mark == "" {
		return nil, nil
	}
	for pid := range among {
		if pid == os.Getpid() || session != anySession && !inSession(pid, session) {
			continue
		}
		marked, known := r.marked(pid, own)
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
		f := stat(pid)
		if marked, known = r.marked(pid, own); marked && len(f) > 2 && string(f[2]) != strconv.Itoa(r.Group) {
			all = append(all, p)
			continue
		}
		if p.Release(); !known {
			unsure = append(unsure, pid)
		}
	}
	return all, unsure
}

func inSession(pid, session int) bool {
	f := stat(pid)
	return len(f) > 3 && string(f[3]) == strconv.Itoa(session)
}

func (r *Run) marked(pid int, own bool) (marked, known bool) {
	env, err := readAtOnce("/proc/" + strconv.Itoa(pid) + "/environ")
	if err != nil {
		return false, true // it has ended, or is another user's
	}
	if len(env) == 0 {
		return false, lacksEnvironment(pid)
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
func lacksEnvironment(pid int) bool {
	const memory, code, envStart, envEnd = 20, 23, 47, 48
	f := stat(pid)
	return len(f) <= envEnd || string(f[memory]) == "0" || string(f[code]) != "0" && bytes.Equal(f[envStart], f[envEnd])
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
func processes() iter.Seq[int] {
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
