package diagnosis

import (
	"sync"
	"time"

	"github.com/quorate/quorate/internal/majority"
)

const (
	overloadAfter = majority.Timeout + time.Second // by then an outage has shown itself
	outageLingers = 12 * time.Second               // a refusal counts for ten seconds, and the last ones follow the outage
)

// Overload tells load from an outage. Writes also pile up and are refused when a cable is pulled, seconds before the
// node knows that. So refusals count only once they have lasted, and the node has kept its majority all the while.
// The zero value is ready to use.
type Overload struct {
	mu    sync.Mutex
	since time.Time // when the present signs of overload began; zero without any
	lost  time.Time // when the node last had no majority, or doubted it
}

// Confirm removes the signs of overload from f, unless they are confirmed.
func (o *Overload) Confirm(f *Facts) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if f.lostMajority() || f.doubtsMajority() {
		o.lost = f.Now
	}
	signs := f.Load.Overloaded || f.Refusals.Busy
	switch {
	case !signs, f.Now.Sub(o.lost) < outageLingers:
		o.since = time.Time{}
	case o.since.IsZero():
		o.since = f.Now
	case f.Now.Sub(o.since) >= overloadAfter:
		return
	}
	f.Load.Overloaded = false
	f.Refusals.Busy = false
}

// doubtsMajority reports whether too few voters answer. A short outage may end before the majority counts as lost.
func (f Facts) doubtsMajority() bool {
	p, _ := f.inDoubt(f.votersPresent())
	return p.Code == "no-quorum"
}
