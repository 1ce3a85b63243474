package diagnosis

import (
	"sync"
	"time"

	"github.com/quorate/quorate/internal/majority"
)

const (
	overloadConfirmDelay = majority.Timeout + time.Second // by then an outage has shown itself
	outageCooldown       = 12 * time.Second               // a refusal counts for ten seconds, and the last ones follow the outage
)

// An OverloadFilter distinguishes overload from an outage. A partition also makes writes pile up and get rejected,
// seconds before the node detects it. So rejections count only if they persist while the node has quorum. The zero
// value is ready to use.
type OverloadFilter struct {
	mu         sync.Mutex
	since      time.Time // when the current signs of overload began; zero without any
	lastOutage time.Time // when quorum was last lost or suspect
}

// Confirm removes the signs of overload from f, unless they are confirmed.
func (o *OverloadFilter) Confirm(f *Facts) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if f.lostMajority() || f.quorumSuspect() {
		o.lastOutage = f.Now
	}
	signs := f.Load.Overloaded || f.Refusals.Busy
	switch {
	case !signs, f.Now.Sub(o.lastOutage) < outageCooldown:
		o.since = time.Time{}
	case o.since.IsZero():
		o.since = f.Now
	case f.Now.Sub(o.since) >= overloadConfirmDelay:
		return
	}
	f.Load.Overloaded = false
	f.Refusals.Busy = false
}

// quorumSuspect reports whether too few voters respond. A short outage may end before the majority counts as lost.
func (f Facts) quorumSuspect() bool {
	p, _ := f.suspectQuorumProblem(f.tallyVoters())
	return p.Code == "no-quorum"
}
