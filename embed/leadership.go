package embed

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/quorate/quorate/internal/wait"
)

// A write goes to the raft leader. If that one dies or steps down, the write may
// get lost on the way, and etcd waits for its answer until the caller's time is
// over. So a write belongs to a reign, which ends when there is another leader and
// this member has done all that was passed on to that one, and a little later.
//
// Where the leader's process is known to have ended, nobody passes on any more what that
// one had: its reign ends sooner. What is written from then on waits for the next leader.
//
// Whoever is told that a reign ended knows no more than after any other error of
// a write: it may have taken effect, and still may.
type reigns struct {
	now atomic.Pointer[reign]

	mu       sync.Mutex
	orphaned []orphaned
}

// orphaned is a reign whose leader's process seems to have ended.
type orphaned struct {
	*reign
	leader uint64
}

type reign struct {
	ctx context.Context // of the member's life
	end context.CancelCauseFunc
}

func newReigns(life context.Context) *reigns {
	r := &reigns{}
	r.next(life)
	return r
}

// next begins a reign and returns the one before.
func (r *reigns) next(life context.Context) *reign {
	ctx, end := context.WithCancelCause(life)
	return r.now.Swap(&reign{ctx, end})
}

// doom notes that the leader of this reign seems to have ended.
func (r *reigns) doom(leader uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.orphaned = append(r.orphaned, orphaned{r.now.Load(), leader})
}

// orphan begins a reign after the leader was forgotten, unless it has done so or another leader
// has begun one.
func (r *reigns) orphan(life context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.orphaned) == 0 {
		return
	}
	ctx, end := context.WithCancelCause(life)
	if !r.now.CompareAndSwap(r.orphaned[len(r.orphaned)-1].reign, &reign{ctx, end}) {
		end(nil)
	}
}

func (r *reigns) takeOrphaned() []orphaned {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := r.orphaned
	r.orphaned = nil
	return o
}

// follow ends reigns for as long as the member lives.
func (r *reigns) follow(life context.Context, s *etcdserver.EtcdServer, grace time.Duration) {
	changed := s.LeaderChangedNotify()
	for led := s.Leader() != 0; ; led = true {
		select {
		case <-changed:
		case <-life.Done():
			return
		}
		changed = s.LeaderChangedNotify()
		if !led {
			continue // the first leader: what was written before has waited for it
		}
		old, dead := r.next(life), r.takeOrphaned()
		// A new leader answers no read before it has committed what it took over,
		// and a read waits until this member has done that too.
		for s.LinearizableReadNotify(life) != nil && wait.Sleep(life, maxPause) {
		}
		end(life, grace, uint64(s.Leader()), old, dead)
	}
}

// end ends the reign before this leader's, and earlier those of leaders that are dead.
func end(life context.Context, grace time.Duration, leader uint64, old *reign, dead []orphaned) {
	wait.Sleep(life, grace/10) // for what began as the leader was forgotten
	late := []*reign{old}
	for _, o := range dead {
		if o.leader == leader { // it lives, and may still answer
			late = append(late, o.reign)
		} else {
			o.end(rpctypes.ErrGRPCTimeoutDueToLeaderFail)
		}
	}
	wait.Sleep(life, grace-grace/10)
	for _, l := range late {
		l.end(rpctypes.ErrGRPCTimeoutDueToLeaderFail)
	}
}
