package nodetest

import (
	"fmt"
	"maps"
	"strings"
	"time"
)

// Injected counts the faults that were injected so far by Faults, LoseLeader
// and Compact.
func (v *VirtualNode) Injected() map[Fault]int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.injected)
}

// Bitten counts the faults that reached a caller of an etcd client: an error it
// got, an answer it had to wait for, a watch that ended while it was reading.
// The counts are lower than those of Injected, since clients retry reads and
// renewals automatically.
func (v *VirtualNode) Bitten() map[Fault]int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.bitten)
}

func (v *VirtualNode) count(f Fault) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.injected[f]++
}

func (v *VirtualNode) bite(f Fault) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.bitten[f]++
}

// keptNotes is how many notes a failed seed prints.
const keptNotes = 60

// note records what was done to a process, for the report that a failed seed prints.
func (v *VirtualNode) note(format string, args ...any) {
	line := fmt.Sprintf("%12v  ", time.Since(v.began)) + fmt.Sprintf(format, args...)
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.ended {
		return
	}
	if len(v.notes) == keptNotes {
		v.notes = append(v.notes[:0], v.notes[1:]...)
		v.dropped++
	}
	v.notes = append(v.notes, line)
}

// story returns a report of what was done to the processes, and when.
func (v *VirtualNode) story() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	var b strings.Builder
	fmt.Fprintf(&b, "injected %v, of which callers saw %v", v.injected, v.bitten)
	if v.dropped > 0 {
		fmt.Fprintf(&b, "\n%d earlier notes are left out, then", v.dropped)
	}
	for _, n := range v.notes {
		b.WriteString("\n" + n)
	}
	return b.String()
}
