//go:build !sim && linux && amd64

package kernel

import "unsafe"

// Without the overlay the package only compiles, so that vet and the linter can read it.

// Overlaid says whether this build has the overlay, which Run needs.
const Overlaid = false

type call struct {
	Trap  uintptr
	A     [6]uintptr
	Stack [6]unsafe.Pointer
}

func run(_ uint64, _ int64, w *World, _ func()) {
	_, _, _ = w.call, poller{w}, w.exit
	panic("this program needs the simulation's overlay: run it by ctrun sim")
}

func pass(*call) (uintptr, errno) { return 0, 0 }
func pid() int                    { return 0 }
func setPID(int)                  {}
func freeze(int, bool)            {}
func bury(int)                    {}
func setWall(int, int64)          {}
func pulse(uintptr)               {}
