package node

import (
	"errors"
	"os"
	"testing"
	"time"
)

// A node that has ended says why, however long ago that was, and not that its state loop
// stands still.
func TestHealthyAfterTheEnd(t *testing.T) {
	t.Parallel()
	for want, end := range map[error]func(*Node){
		errors.New("the disk is gone"): nil,
		ErrClosed:                      func(n *Node) { n.Close() },
	} {
		n, err := Start(t.Context(), Config{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			n.Close()
			os.RemoveAll(n.DataDir()) // a node that did not end cleanly keeps it
		})
		if end != nil {
			end(n)
		} else {
			n.cancel()
			n.loop.Wait()
			n.end(want)
		}
		n.beat.Store(int64(time.Since(processStart) - time.Minute))
		if err := n.Healthy(t.Context()); !errors.Is(err, want) {
			t.Errorf("Healthy says %v, want %v", err, want)
		}
	}
}
