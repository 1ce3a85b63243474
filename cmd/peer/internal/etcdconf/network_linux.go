package etcdconf

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// inNetnsOf calls do on a thread that is in the network namespace of p. Sockets that do creates stay in
// that namespace.
func inNetnsOf(p process, do func() error) error {
	if !hasOwnNetns(p) {
		return do()
	}
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with this goroutine and runs no other goroutine
		theirs, err := os.Open(p.procPath("ns", "net"))
		if err == nil {
			defer theirs.Close()
			err = unix.Setns(int(theirs.Fd()), unix.CLONE_NEWNET)
		}
		if err != nil {
			done <- fmt.Errorf("enter its container's network, which needs root: %w", err)
			return
		}
		done <- do()
	}()
	return <-done
}
