//go:build unix && !linux

package reexec

// reapOrphans does nothing: this system has no containers whose first process is a program.
func reapOrphans(map[int]bool) map[int]bool { return nil }
