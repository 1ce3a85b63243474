package figure

import (
	"runtime"

	"github.com/quorate/quorate/embed"
)

// Goroutines counts the goroutines of this process, after runnable ones have had time to end.
func Goroutines() int {
	n := runtime.NumGoroutine()
	for range 100 {
		runtime.Gosched()
		n = min(n, runtime.NumGoroutine())
	}
	return n
}

// Watchers is the number of watchers in the stores of all members in this
// process, as etcd's own metric tells.
func Watchers() float64 {
	families, err := embed.Gatherer().Gather()
	if err != nil {
		return -1
	}
	for _, f := range families {
		if f.GetName() == "etcd_debugging_mvcc_watcher_total" {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	return -1
}
