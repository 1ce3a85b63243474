package reexec

import (
	"os"
	"strconv"
	"syscall"
)

// reapOrphans reaps the zombies that the previous scan has seen too, and returns the others. This process waits for its
// own children immediately, so they are never seen twice.
func reapOrphans(before map[int]bool) (dead map[int]bool) {
	dead = map[int]bool{}
	sc := new(scan)
	for _, pid := range sc.processes() {
		f := sc.stat(pid)
		if len(f) < 2 || f[0][0] != 'Z' || string(f[1]) != strconv.Itoa(os.Getpid()) {
			continue
		}
		if !before[pid] {
			dead[pid] = true
			continue
		}
		var status syscall.WaitStatus
		syscall.Wait4(pid, &status, syscall.WNOHANG, nil)
	}
	return dead
}
