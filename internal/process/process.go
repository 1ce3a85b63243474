// Package process holds what belongs to a process, and not to a node: a few values, its machine's uptime,
// and its FIPS mode.
package process

import (
	"os"
	"strings"
	"sync"
)

// Local returns a function that gives this process's value, which create makes at the first call. It
// goes by the process ID, since the simulation in cluster-test runs many processes in one. A plain
// variable would outlive a process that was killed there.
func Local[T any](create func() T) func() T {
	var values sync.Map
	return func() T {
		once, _ := values.LoadOrStore(os.Getpid(), sync.OnceValue(create))
		return once.(func() T)()
	}
}

// ReadProc returns a file below /proc, or "" on a system that lacks it.
func ReadProc(name string) string {
	text, _ := os.ReadFile("/proc/" + name)
	return strings.TrimSpace(string(text))
}
