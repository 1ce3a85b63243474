//go:build unix && !linux

package reexec

import "os"

// strays returns none: this system does not tell.
func (r *Run) strays(*scan, []int, int, bool) ([]*os.Process, []int) { return nil, nil }

// processes returns nil, which strays does not read.
func (*scan) processes() []int { return nil }

// onlyZombies returns false: this system does not tell.
func onlyZombies(int) bool { return false }
