package listen

import (
	"errors"
	"runtime"
	"syscall"
	"time"
)

const (
	patience = time.Second
	step     = 10 * time.Millisecond
)

// Retry calls listen until the port is not in use, for a second at most, and returns its last error.
//
// A process that starts another program has its open files copied until that program is loaded. So
// a port that it has just closed can be in use for a moment.
func Retry(listen func() error) error {
	for end := time.Now().Add(patience); ; time.Sleep(step) {
		err := listen()
		if !errors.Is(err, syscall.EADDRINUSE) || time.Now().After(end) {
			return err
		}
	}
}

// Settle returns when what this process has closed is closed in the programs too that it
// is just starting. Linux lets a process go on only when the other is loaded; on other
// systems it is a matter of luck.
func Settle() {
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
}
