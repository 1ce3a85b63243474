//go:build sim && linux && amd64

package kernel

import (
	"runtime"
	"syscall"
)

// The names that the overlay adds to the standard library.

// Overlaid says whether this build has the overlay, which Run needs.
const Overlaid = true

type call = syscall.SimCall

func run(seed uint64, start int64, w *World, main func()) {
	syscall.SimHook, syscall.SimPoll = w.call, poller{w}
	runtime.SimRun(seed, start, w.exit, main)
}

func pass(c *call) (uintptr, errno) { return syscall.SimPass(c) }
func pid() int                      { return runtime.SimProc() }
func setPID(p int)                  { runtime.SimSetProc(p) }
func freeze(p int, frozen bool)     { runtime.SimFreeze(p, frozen) }
func bury(p int)                    { runtime.SimBury(p) }
func setWall(p int, ahead int64)    { runtime.SimWall(p, ahead) }
func pulse(fd uintptr)              { runtime.SimPulse(fd) }
