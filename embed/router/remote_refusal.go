package router

import (
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/space"
)

// refusalTTL is how long a refusal counts. A process that stops writing never learns that refusals have ended.
const refusalTTL = 10 * time.Second

// minBusyDuration is how long refusals must continue before they count as overload. The writes that have piled up in an
// outage arrive all at once, and some of them are refused too.
const minBusyDuration = 2 * time.Second

// Refusals reports why the leader has refused writes of this process in the last ten seconds. Busy is set only once
// refusals have continued for two seconds.
type Refusals struct {
	Busy, DatabaseFull, DiskFull bool
	VotersFull                   bool // DiskFull is about other voters than the leader
}

// refusals has the time of the last refusal of each kind.
type refusals struct {
	busy, database, disk, voters atomic.Pointer[time.Time]

	firstBusy, lastBusy atomic.Pointer[time.Time] // of the latest series of refusals for overload
}

func isRecent(at *atomic.Pointer[time.Time]) bool {
	t := at.Load()
	return t != nil && time.Since(*t) < refusalTTL
}

func (r *refusals) recordBusy() {
	now := time.Now()
	if !isRecent(&r.lastBusy) {
		r.firstBusy.Store(&now)
	}
	r.lastBusy.Store(&now)
	if now.Sub(*r.firstBusy.Load()) >= minBusyDuration {
		r.busy.Store(&now)
	}
}

func (r *refusals) record(err error) {
	switch cause := space.Cause(err); {
	case etcderr.Busy(err):
		r.recordBusy()
	case cause == space.ErrDatabaseFull:
		r.database.Store(new(time.Now()))
	case cause == space.ErrDiskFull:
		r.disk.Store(new(time.Now()))
		if refusal, _ := space.RefusalOf(err); refusal.Disk == space.MajorityDisks {
			r.voters.Store(r.disk.Load())
		}
	}
}

// Refusals returns what the leader has refused lately, if the target is a [Remote]. A member knows that by itself.
func (rt *Router) Refusals() Refusals {
	t := rt.currentTarget()
	if t == nil || !t.isRemote {
		return Refusals{}
	}
	r := &t.remote.refusals
	return Refusals{Busy: isRecent(&r.busy), DatabaseFull: isRecent(&r.database), DiskFull: isRecent(&r.disk), VotersFull: isRecent(&r.voters)}
}
