package judge

import "github.com/quorate/quorate/cluster-test/history"

// The operation kinds of coalescing jobs. Name is the job's value.
const (
	RunRequest   = "request"       // an enqueue with Coalesce
	RequestedRun = "requested run" // a handler has begun
)

const ruleRunAfterRequest = "a run begins after each request"

// checkRequests requires a run after each acknowledged request, if the queues were emptied. A request that a loss may
// have discarded is not acknowledged; see lossEffects.
func (v *Verdict) checkRequests(h []history.Op, emptied bool) {
	lastRun := map[string]int64{}
	for _, o := range h {
		if o.Kind == RequestedRun && o.Result == history.OK {
			lastRun[o.Name] = max(lastRun[o.Name], o.Call)
			v.Counts["runs of coalescing jobs"]++
		}
	}
	for _, o := range h {
		if o.Kind != RunRequest {
			continue
		}
		v.count(o)
		if emptied && o.Result == history.OK && lastRun[o.Name] < o.Call {
			v.addViolation(ruleRunAfterRequest, "lost is %v", o)
		}
	}
}
