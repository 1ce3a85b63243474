package wait_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

func TestRunDetached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mutex := make(chan struct{}, 1)
		disk := make(chan int)
		begun := 0
		read := func() (int, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return wait.RunDetached(ctx, mutex, func() (int, error) { begun++; return <-disk, nil })
		}
		for range 3 {
			if _, err := read(); err != context.DeadlineExceeded {
				t.Errorf("while the disk hangs: %v", err)
			}
		}
		close(disk)
		if _, err := read(); err != nil || begun != 2 {
			t.Errorf("afterwards: %v; %d reads began", err, begun)
		}
	})
}
