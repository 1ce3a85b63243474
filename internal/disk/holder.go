package disk

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/process"
)

// lockHolder is the content of the lock file, one field a line. Earlier versions write and read only the pid.
type lockHolder struct {
	pid       int
	process   string // random, unique to the process
	namespace string // its pid namespace, of which each container has one; empty where there are none
	host      string // the host name of its machine or container
}

var selfHolder = process.Local(func() lockHolder {
	space, _ := os.Readlink("/proc/self/ns/pid")
	host, _ := os.Hostname()
	return lockHolder{pid: os.Getpid(), process: rand.Text(), namespace: space, host: host}
})

func (h lockHolder) String() string {
	return fmt.Sprintf("%d\n%s\n%s\n%s\n", h.pid, h.process, h.namespace, h.host)
}

func readHolder(path string) lockHolder {
	b, err := os.ReadFile(path)
	if err != nil {
		return lockHolder{}
	}
	lines := append(strings.Split(string(b), "\n"), "", "", "")
	n := lockHolder{process: lines[1], namespace: lines[2], host: lines[3]}
	if pid, err := strconv.Atoi(strings.TrimSpace(lines[0])); err == nil && pid > 0 {
		n.pid = pid
	}
	return n
}

// DirHolder returns the pid in dir's lock file, or 0 if there is none from this pid namespace. It is only a hint, since
// a killed process leaves it behind.
func DirHolder(dir string) int {
	if n, self := readHolder(filepath.Join(dir, "lock")), selfHolder(); n.namespace == self.namespace && n.host == self.host {
		return n.pid
	}
	return 0
}

func inUseError(dir string, by lockHolder) error {
	p := problem.Problem{
		Code: "dir-in-use",
		What: fmt.Sprintf("the directory %s is in use", dir),
		Why:  "another process holds its lock",
		Do: fmt.Sprintf("stop the other process (find it with: fuser %s), or give this one its own directory",
			problem.ShellQuote(filepath.Join(dir, "lock"))),
	}
	switch self := selfHolder(); {
	case by.process == self.process:
		p.Why = "this process already uses it"
		p.Do = "first close the node that uses it, or give this one its own directory"
	case by.process == "" && (by.pid == self.pid || by.pid <= 1): // of an earlier version, in another container
	case by.process == "" || (by.namespace == self.namespace && by.host == self.host):
		if by.pid > 0 {
			p.Why = fmt.Sprintf("process %d holds its lock", by.pid)
			p.Do = fmt.Sprintf("stop that process (see: ps -fp %d), or give this one its own directory", by.pid)
		}
	default:
		p.Why = "a process in another container or on another machine holds its lock"
		if by.host != "" {
			p.Why += "; its host name is " + by.host
		}
		p.Do = "wait if that process is about to exit, for example while a container is replaced; otherwise stop it, or give this one its own volume"
	}
	return &problem.Error{Problem: p, Err: ErrInUse}
}
