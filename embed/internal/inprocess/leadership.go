package inprocess

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/quorate/quorate/internal/wait"
)

// A write goes to the raft leader. If the leader dies or steps down, the write may get
// lost, and etcd waits for the answer until the caller's deadline. So each write is tied
// to a leadership: a context for the time in which one member leads. A leadership ends
// shortly after there is a new leader and this member has applied all entries that the
// new leader inherited.
//
// If the leader's process is known to have ended, that process can forward no more
// writes, so its leadership ends sooner. Later writes wait for the next leader.
//
// A write whose leadership ended has an unknown outcome, as after any other error.
// The write may have taken effect already, or may take effect later.
type leaderships struct {
	now     atomic.Pointer[leadership]
	elected atomic.Pointer[time.Time] // when this member last learned of a leader; nil before

	mu       sync.Mutex
	orphaned []orphaned
}

// orphaned is a leadership whose leader's process seems to have ended.
type orphaned struct {
	*leadership
	leader uint64
}

type leadership struct {
	ctx context.Context // derived from the member's life
	end context.CancelCauseFunc

	unproposed atomic.Int64 // its writes that admission control still holds back
}

func newLeaderships(life context.Context) *leaderships {
	r := &leaderships{}
	r.next(life)
	return r
}

// next begins a leadership and returns the previous leadership.
func (r *leaderships) next(life context.Context) *leadership {
	ctx, end := context.WithCancelCause(life)
	return r.now.Swap(&leadership{ctx: ctx, end: end})
}

// Doom records that the process of the current leader seems to have ended.
func (r *leaderships) Doom(leader uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.orphaned = append(r.orphaned, orphaned{r.now.Load(), leader})
}

// Orphan begins a new leadership after raft has forgotten the dead leader. It does nothing if a new
// leadership has begun since Doom.
func (r *leaderships) Orphan(life context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.orphaned) == 0 {
		return
	}
	ctx, end := context.WithCancelCause(life)
	if !r.now.CompareAndSwap(r.orphaned[len(r.orphaned)-1].leadership, &leadership{ctx: ctx, end: end}) {
		end(nil)
	}
}

func (r *leaderships) takeOrphaned() []orphaned {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := r.orphaned
	r.orphaned = nil
	return o
}

// Follow ends leaderships for as long as the member lives. flush is admission.Flush.
func (r *leaderships) Follow(life context.Context, s *etcdserver.EtcdServer, grace time.Duration, flush func(context.Context, *leadership)) {
	changed := s.LeaderChangedNotify()
	for led := s.Leader() != 0; ; led = true {
		select {
		case <-changed:
		case <-life.Done():
			return
		}
		changed = s.LeaderChangedNotify()
		r.elected.Store(new(time.Now()))
		if !led {
			continue // this is the first leader: earlier writes were waiting for it
		}
		old, dead := r.next(life), r.takeOrphaned()
		// A new leader answers no read before it has committed the entries that it
		// inherited. A read also waits until this member has applied those entries.
		for pause := time.Millisecond; s.LinearizableReadNotify(life) != nil && wait.Sleep(life, pause); {
			pause = min(2*pause, MaxPause)
		}
		end(life, grace, uint64(s.Leader()), old, dead, flush)
	}
}

// orphanShare shortens the grace period for writes sent to a dead leader. They get
// grace/orphanShare, which is 2 ms with the usual timing.
const orphanShare = 250

// end ends the previous leadership once its writes are applied or lost, and at the latest after the grace
// period. It ends the leaderships of dead leaders earlier.
func end(life context.Context, grace time.Duration, leader uint64, old *leadership, dead []orphaned, flush func(context.Context, *leadership)) {
	// A write that began just as raft forgot the dead leader was sent to the next leader, together
	// with the read in Follow. Give that write a moment to get its answer. If the moment is too
	// short, the write fails like a lost write.
	wait.Sleep(life, grace/orphanShare)
	late := []*leadership{old}
	for _, o := range dead {
		if o.leader == leader { // the suspected leader is alive, and may still answer
			late = append(late, o.leadership)
		} else {
			o.end(rpctypes.ErrGRPCTimeoutDueToLeaderFail)
		}
	}
	// A leader silently drops all proposals while it transfers its leadership.
	ctx, cancel := context.WithTimeout(life, grace-grace/orphanShare)
	defer cancel()
	for _, l := range late {
		flush(ctx, l)
		l.end(rpctypes.ErrGRPCTimeoutDueToLeaderFail)
	}
}
