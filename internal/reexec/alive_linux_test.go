package reexec

const findsStrays = true

// isAlive reports whether the process exists and is not a zombie.
func isAlive(pid int) bool {
	f := new(scan).stat(pid)
	return len(f) > 0 && f[0][0] != 'Z'
}
