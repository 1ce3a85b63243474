// Package process holds what belongs to a process, and not to a node: a few values, its machine's uptime,
// and its FIPS mode.
package process

import (
	"os"
	"strings"
	"sync"
	"time"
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

// BootID returns the kernel's ID of this boot, or "" if this process cannot read it.
func BootID() string { return ReadProc("sys/kernel/random/boot_id") }

// SinceBoot returns the time since the machine or its system container started, and false if that is unknown. It needs
// no /proc, where ProcSubset=pid hides the uptime. But LXC shows a container's own uptime only there.
func SinceBoot() (time.Duration, bool) {
	seconds, _, _ := strings.Cut(ReadProc("uptime"), " ")
	if d, err := time.ParseDuration(seconds + "s"); err == nil {
		return d, true
	}
	return Uptime()
}

// IsUnknownUID reports whether the kernel may show uid in place of a user that this process's user namespace lacks, as
// under systemd's PrivateUsers=.
func IsUnknownUID(uid string) bool {
	const overflowUID, allUsers = "65534", "0 0 4294967295"
	return uid == overflowUID && strings.Join(strings.Fields(ReadProc("self/uid_map")), " ") != allUsers
}
