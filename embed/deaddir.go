package embed

import (
	"fmt"
	"os"
	"sync"
	"syscall"

	"github.com/quorate/quorate/internal/problem"
)

// dead holds the directories of members that died in this process. What is left
// of such a member still has its files open and locked, and goroutines of it
// may be about to write; only the end of the process ends them. Directories are
// known by device and inode, so that a restored copy under the same name is a
// new one, and another path to the same one is not. They are kept open: the inode of a
// removed one would soon be that of another.
var dead struct {
	mu   sync.Mutex
	dirs map[inode]deadDir
}

type deadDir struct {
	cause error
	dir   *os.File
}

type inode struct{ dev, ino uint64 }

// markDead keeps the member's directory from being used again in this process, and
// the others from talking to what is left. The directory's lock is never given
// back.
func (m *Member) markDead(cause error) {
	if m.port != nil {
		go m.port.Cut()
	}
	id, ok := inodeOf(m.cfg.Dir)
	if !ok {
		return
	}
	dead.mu.Lock()
	defer dead.mu.Unlock()
	if dead.dirs == nil {
		dead.dirs = map[inode]deadDir{}
	}
	dir, _ := os.Open(m.cfg.Dir)
	dead.dirs[id] = deadDir{cause, dir}
}

func checkDead(dir string) error {
	id, ok := inodeOf(dir)
	if !ok {
		return nil
	}
	dead.mu.Lock()
	g, ok := dead.dirs[id]
	dead.mu.Unlock()
	if !ok {
		return nil
	}
	return problem.Refuse(ErrRestartProcess, "restart-process", "a member died on this directory, and this process cannot start it again",
		fmt.Sprintf("parts of it still hold %s (%v)", dir, g.cause), "restart the process")
}

func inodeOf(dir string) (inode, bool) {
	fi, err := os.Stat(dir)
	if err != nil {
		return inode{}, false
	}
	st, ok := fi.Sys().(*syscall.Stat_t)
	if !ok {
		return inode{}, false
	}
	return inode{dev: uint64(st.Dev), ino: st.Ino}, true
}
