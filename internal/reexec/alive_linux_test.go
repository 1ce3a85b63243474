package reexec

const findsStrays = true

// isAlive is false for a process that only waits for its parent.
func isAlive(pid int) bool {
	f := new(scan).stat(pid)
	return len(f) > 0 && f[0][0] != 'Z'
}
