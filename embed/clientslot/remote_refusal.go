package clientslot

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/space"
)

// refusalLasts is how long a refusal counts. A process that stops writing never learns that refusals
// have ended.
const refusalLasts = 10 * time.Second

// Refusals says why the leader has refused writes of this process in the last ten seconds.
type Refusals struct {
	Busy, DatabaseFull, DiskFull bool
	VotersFull                   bool // DiskFull is about other voters than the leader
}

// refusals has the time of the last refusal of each kind.
type refusals struct{ busy, database, disk, voters atomic.Pointer[time.Time] }

func (r *refusals) note(err error) {
	switch cause := space.Cause(err); {
	case etcderr.Busy(err):
		r.busy.Store(new(time.Now()))
	case cause == space.ErrDatabaseFull:
		r.database.Store(new(time.Now()))
	case cause == space.ErrDiskFull:
		r.disk.Store(new(time.Now()))
		if strings.Contains(err.Error(), space.VotersDisks) {
			r.voters.Store(r.disk.Load())
		}
	}
}

// Refusals returns what the leader has refused lately, if the target is an [Uplink]. A member knows that by itself.
func (s *Slot) Refusals() Refusals {
	o := s.now()
	if o == nil || !o.isRemote {
		return Refusals{}
	}
	lately := func(at *atomic.Pointer[time.Time]) bool {
		t := at.Load()
		return t != nil && time.Since(*t) < refusalLasts
	}
	r := &o.remote.refusals
	return Refusals{Busy: lately(&r.busy), DatabaseFull: lately(&r.database), DiskFull: lately(&r.disk), VotersFull: lately(&r.voters)}
}
