//go:build unix && !linux

package reexec

import "os"

// strays is not supported on this system.
func (r *Run) strays(*scan, []int, int, bool) ([]*os.Process, []int) { return nil, nil }

// processes returns nil, which strays does not read.
func (*scan) processes() []int { return nil }

// onlyZombies is not supported on this system.
func onlyZombies(int) bool { return false }
