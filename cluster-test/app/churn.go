package app

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"strings"
)

// Churn, followed by a number of MiB, makes the process use all processors to replace a heap of
// that size with new objects, until it ends.
const Churn = "churn "

// A knot is a KiB that the garbage collector has to look at.
type knot struct {
	next *knot
	_    [1016]byte
}

func churn(line string) error {
	var mib int
	if _, err := fmt.Sscan(strings.TrimPrefix(line, Churn), &mib); err != nil {
		return fmt.Errorf("asked for %q: %w", line, err)
	}
	debug.SetGCPercent(50) // else the process takes three times as much
	workers := runtime.GOMAXPROCS(0)
	for range workers {
		heap := make([]*knot, mib<<10/2/workers)
		for i := range heap {
			heap[i] = &knot{next: &knot{}}
		}
		go func() {
			for {
				heap[rand.IntN(len(heap))] = &knot{next: &knot{}}
			}
		}()
	}
	return nil
}
