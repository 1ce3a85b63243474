package inprocess

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/internal/admit"
	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
)

// All members must apply what is in the log, even if its caller has given up. Each linearizable read
// waits for that, and so does each proof of a lease. So a long log takes the locks of all programs
// away. Writes therefore wait before the log, at a door. There waiting costs others nothing, and a
// refusal is certain to have no effect. Reads and renewals never wait at the door.

// A Log is what the door needs to know about the member.
type Log struct {
	Election time.Duration
	Timeout  time.Duration // how long etcd lets a write take
	Led      func() bool   // reports whether a leader is known
	Wrote    func()        // is called after each write that has succeeded; may be nil
	// Barrier proposes an entry without effect, and waits until the member has applied it.
	Barrier func(context.Context) error
}

// door bounds the writes that this member has proposed and not yet applied.
type door struct {
	log         atomic.Pointer[Log] // nil until the member runs; all writes pass until then
	leaderships *leaderships
	abandoned   chan struct{} // signals that a lane has orphans
	crowd       atomic.Int64  // writes that wait, in all lanes
	brake       atomic.Int64  // a time.Duration; see Brake
	shut        atomic.Bool   // see Shut
	opened      time.Time     // is set before log
	calmAt      atomic.Int64  // overloadedFor after the last refusal, as the time since opened

	mu      sync.Mutex
	bound   admit.Bound
	lanes   [laneCount]lane
	orphans []orphan
	applied time.Time // when the last write of any lane succeeded
}

type lane struct {
	admit.WaitQueue
	refused atomic.Uint64
}

// An orphan is a write that may be in the log, and whose caller has given up.
type orphan struct {
	lane *lane
	pass admit.Pass
	led  context.Context // the leadership in which it was proposed
}

// Open makes writes pass the door from now on.
func (d *door) Open(l Log) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.bound.Scale, d.opened = l.Election, time.Now()
	d.log.Store(&l)
}

// Brake slows the writes down: each lane keeps its fewest places, and each write waits that long in its
// place before it is proposed. Releases do not wait. 0 ends the braking.
func (d *door) Brake(each time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.bound.Hold(each > 0)
	d.brake.Store(int64(each))
}

// Shut refuses the writes that could fill the memory of other members, while shut is true. Small writes of
// leases, claims and draining go on.
func (d *door) Shut(shut bool) { d.shut.Store(shut) }

// through makes a call. A write that gets no place is refused with etcd's "too many requests".
func through[T any](ctx context.Context, d *door, l laneID, places int, next func(context.Context) (T, error)) (v T, err error) {
	log := d.log.Load()
	if places == 0 || log == nil {
		return next(ctx)
	}
	p, err := d.enter(ctx, log, l, places)
	if err != nil {
		return v, err
	}
	if brake := time.Duration(d.brake.Load()); brake > 0 && !l.patient() {
		wait.Sleep(ctx, min(brake, admit.MaxWait(ctx, log.Timeout)))
	}
	led := d.leaderships.now.Load()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		// A leadership ends only when the member has applied all that the old leader left.
		if unanswered(ctx, err) && led.ctx.Err() == nil {
			d.orphans = append(d.orphans, orphan{&d.lanes[l], p, led.ctx})
			wait.Poke(d.abandoned)
			return
		}
		if d.lanes[l].Leave(&d.bound, p, err == nil); err == nil {
			d.applied = time.Now()
		}
	}()
	if v, err = next(ctx); err == nil && log.Wrote != nil {
		log.Wrote()
	}
	return v, err
}

// unanswered reports whether a write that ended with err may still be in the log.
func unanswered(ctx context.Context, err error) bool {
	if err == nil || etcderr.NoEffect(err) {
		return false
	}
	return ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) || etcderr.Transient(err)
}

// enter waits for the places of a write.
func (d *door) enter(ctx context.Context, log *Log, id laneID, places int) (p admit.Pass, err error) {
	if err := ctx.Err(); err != nil {
		return p, err
	}
	l := &d.lanes[id]
	if d.shut.Load() && mayRefuse(log, id) && (id == laneData || places > 1) {
		return p, d.refuse(l)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	p, ok := l.Take(&d.bound, places)
	switch {
	case ok:
		return p, nil
	case mayRefuse(log, id) && l.Hopeless(&d.bound, admit.MaxWait(ctx, log.Timeout)):
		return p, d.refuse(l)
	}
	t := l.Join(places)
	d.mu.Unlock()
	d.crowd.Add(1)
	err = await(ctx, log, id, t)
	d.crowd.Add(-1)
	d.mu.Lock()

	switch p, ok = l.Redeem(&d.bound, t); {
	case ok && ctx.Err() != nil:
		l.Leave(&d.bound, p, false)
		return p, ctx.Err()
	case ok:
		return p, nil
	case err == rpctypes.ErrGRPCRequestTooManyRequests:
		return p, d.refuse(l)
	}
	return p, err
}

// await waits until the ticket has its places, or returns why it waits no longer. Without a leader the
// cause is no overload, so the write then times out as it would in etcd.
func await(ctx context.Context, log *Log, id laneID, t *admit.Ticket) error {
	first := admit.MaxWait(ctx, log.Timeout)
	timer := time.NewTimer(first)
	defer timer.Stop()
	for again := false; ; again = true {
		select {
		case <-t.In:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
		}
		switch led := log.Led(); {
		case led && !id.patient():
			return rpctypes.ErrGRPCRequestTooManyRequests
		case !led && again:
			return rpctypes.ErrGRPCTimeout
		}
		timer.Reset(log.Timeout - first)
	}
}

// mayRefuse reports whether a long line is a reason to refuse a write of that lane.
func mayRefuse(log *Log, id laneID) bool { return !id.patient() && log.Led() }

// TurnsAway refuses a write that enter would refuse at once. In a flood most writes end here, before
// anything is allocated for them. It takes no lock.
func (d *door) TurnsAway(ctx context.Context, req any) error {
	if d.crowd.Load() == 0 {
		return nil
	}
	if r := Describe(ctx, req); r.places > 0 {
		return d.turnsAway(ctx, r.lane)
	}
	return nil
}

// refusesPut is TurnsAway for a put without options, before there is a request. It leaves the puts of
// other lanes to TurnsAway.
func (d *door) refusesPut(ctx context.Context, key string) bool {
	return d.crowd.Load() > 0 && !strings.HasPrefix(key, ownPrefix) && !space.MayUseReserve(ctx) && d.turnsAway(ctx, laneData) != nil
}

func (d *door) turnsAway(ctx context.Context, id laneID) error {
	if log, l := d.log.Load(), &d.lanes[id]; mayRefuse(log, id) && l.WasHopeless(admit.MaxWait(ctx, log.Timeout)) {
		return d.refuse(l)
	}
	return nil
}

func (d *door) refuse(l *lane) error {
	l.refused.Add(1)
	d.calmAt.Store(int64(time.Since(d.opened) + overloadedFor))
	return rpctypes.ErrGRPCRequestTooManyRequests
}

// Follow frees the places of writes whose callers have given up, until life ends. Such a write may
// still be in the log. A member's proposals keep their order, so the write is applied or lost once
// a later proposal is applied.
func (d *door) Follow(life context.Context) {
	for {
		select {
		case <-d.abandoned:
		case <-life.Done():
			return
		}
		d.mu.Lock()
		orphans := d.orphans
		d.orphans = nil
		d.mu.Unlock()
		applied := slices.ContainsFunc(orphans, func(o orphan) bool { return o.led.Err() == nil }) && d.catchUp(d.leaderships.now.Load().ctx)
		d.mu.Lock()
		for _, o := range orphans {
			o.lane.Leave(&d.bound, o.pass, applied)
		}
		d.mu.Unlock()
	}
}

// catchUp waits until the member has applied all that it has proposed so far. It returns false if
// the leadership ends first. The first tries are short, because a proposal can get lost.
func (d *door) catchUp(led context.Context) bool {
	log := d.log.Load()
	for most := log.Election; ; most = min(2*most, log.Timeout) {
		ctx, cancel := context.WithTimeout(led, most)
		err := log.Barrier(ctx)
		cancel()
		if err == nil || !wait.Sleep(led, FirstPause) {
			return err == nil
		}
	}
}

// Load says how busy the door is.
type Load struct {
	Places int           // of each lane
	Brake  time.Duration // how long each write waits for the sake of members that lag
	Lanes  []LaneLoad
	// Overloaded: a leader is known, and writes were refused in the last 10 s, or writes wait for places
	// and none has had an answer for three election timeouts.
	Overloaded bool
}

// LaneLoad describes one kind of writes.
type LaneLoad struct {
	Name    string
	Taken   int    // places of writes that are proposed and not yet applied
	Waiting int    // writes
	Refused uint64 // writes, since the member's start
}

// overloadedFor is how long a refusal counts as a sign of overload.
const overloadedFor = 10 * time.Second

// Load returns the door's present state.
func (d *door) Load() Load {
	log := d.log.Load()
	if log == nil {
		return Load{}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	out := Load{Places: d.bound.Permits(), Brake: time.Duration(d.brake.Load()), Lanes: make([]LaneLoad, laneCount), Overloaded: time.Since(d.opened) < time.Duration(d.calmAt.Load())}
	for i := range laneCount {
		l := &d.lanes[i]
		out.Lanes[i] = LaneLoad{Name: i.String(), Taken: l.Taken(), Waiting: l.Waiting(), Refused: l.refused.Load()}
		// If writes of other lanes pass meanwhile, these were lost on their way to the leader. So
		// were a few that nobody waits behind: that happens when a member has just started.
		out.Overloaded = out.Overloaded || l.Waiting() > 0 && min(l.Still(), time.Since(d.applied)) > 3*log.Election
	}
	out.Overloaded = out.Overloaded && log.Led()
	return out
}
