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

// Admission control keeps the backlog of the raft log short. Members must apply every entry in the log, even if its
// caller has given up. Linearizable reads wait for that backlog, and a lock's holder needs such a read to renew its
// lease. So a long backlog would make all programs lose their locks.
//
// A write therefore needs permits before it is proposed, and holds them until it is applied. A small write needs one
// permit, and a large write needs several. A write that waits for permits adds nothing to the backlog, and a rejected
// write is certain to have no effect. Reads and lease renewals need no permits.
//
// Writes are divided into priority classes, such as ordinary data, new leases and releases of locks. Each class has its
// own permits. Two classes are never rejected for overload: releases, and small writes of the cluster's own keys.

// A Log is what admission control needs to know about the member and its raft log.
type Log struct {
	Election time.Duration // raft's election timeout
	Timeout  time.Duration // how long etcd lets a write take
	Led      func() bool   // reports whether a leader is known
	Wrote    func()        // is called after each write that has succeeded; may be nil
	// Barrier proposes an entry without effect, and waits until the member has applied it.
	Barrier func(context.Context) error
}

// admission bounds the writes that this member has proposed and not yet applied.
type admission struct {
	log         atomic.Pointer[Log] // nil until Open; until then writes need no permits
	leaderships *leaderships
	due         chan struct{} // wakes the method Follow when d.orphans grows, or a write begins to wait for permits
	waiters     atomic.Int64  // the number of writes that wait for permits, in all classes
	brake       atomic.Int64  // a time.Duration; see Brake
	shut        atomic.Bool   // see Shut
	opened      time.Time     // when Open was called; safe to read once log is not nil
	calmAt      atomic.Int64  // when the last refused write stops counting as overload; nanoseconds since d.opened

	mu      sync.Mutex
	bound   admit.AdaptiveLimit
	classes [classCount]class
	orphans []orphan
	applied time.Time // when the last write of any class succeeded
}

type class struct {
	admit.WaitQueue
	refused atomic.Uint64
}

// An orphan is a write whose caller has given up, but which may still be in the raft log. An orphan keeps its permits
// until the method Follow frees them.
type orphan struct {
	class *class
	pass  admit.Grant
	led   context.Context // ends shortly after the raft leader that got the write has been replaced
}

// Open starts admission control for writes.
func (d *admission) Open(l Log) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.bound.Scale = l.Election
	d.opened = time.Now()
	d.log.Store(&l)
}

// Brake slows writes down, so that lagging members can catch up. It lowers the number of permits in every priority
// class to the minimum. It also makes each admitted write sleep for the given time before it is proposed. Releases of
// locks and other writes that are never rejected do not sleep. Brake(0) ends the braking.
func (d *admission) Brake(each time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.bound.PinToMin(each > 0)
	d.brake.Store(int64(each))
}

// Shut(true) makes admission control refuse all writes of ordinary data (classData), and also large writes. Both could
// fill the memory of lagging members. Small writes that take a lease or a lock, or that drain a queue, still pass. So
// do the classes that are never rejected. Shut(false) ends the refusals.
func (d *admission) Shut(shut bool) { d.shut.Store(shut) }

// The function through runs one write under admission control. It waits for the given number of permits from the
// priority class l. Then it calls next, which makes the write. A write that gets no permits is refused with etcd's
// error "too many requests".
func through[T any](ctx context.Context, d *admission, l classID, permits int, next func(context.Context) (T, error)) (v T, err error) {
	log := d.log.Load()
	if permits == 0 || log == nil {
		return next(ctx)
	}
	unproposed := &d.leaderships.now.Load().unproposed
	unproposed.Add(1)
	p, err := d.enter(ctx, log, l, permits)
	if err != nil {
		unproposed.Add(-1)
		return v, err
	}
	if brake := time.Duration(d.brake.Load()); brake > 0 && !l.neverRejected() {
		wait.Sleep(ctx, min(brake, admit.MaxWait(ctx, log.Timeout)))
	}
	unproposed.Add(-1)
	led := d.leaderships.now.Load()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		// An unanswered write may still wait in the raft log, so it keeps its permits and goes into d.orphans. That is
		// needless once led.ctx has ended. By then the leader that got the write has been replaced, and this member has
		// applied all of that leader's entries.
		if unanswered(ctx, err) && led.ctx.Err() == nil {
			d.orphans = append(d.orphans, orphan{&d.classes[l], p, led.ctx})
			wait.Signal(d.due)
			return
		}
		d.classes[l].Release(&d.bound, p, err == nil)
		if err == nil {
			d.applied = time.Now()
		}
	}()
	v, err = next(ctx)
	if err == nil && log.Wrote != nil {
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

// enter waits for the permits of a write.
func (d *admission) enter(ctx context.Context, log *Log, id classID, permits int) (p admit.Grant, err error) {
	if err := ctx.Err(); err != nil {
		return p, err
	}
	l := &d.classes[id]
	fillsMemory := id == classData || permits > 1
	if d.shut.Load() && mayRefuse(log, id) && fillsMemory {
		return p, d.refuse(l)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	p, ok := l.TryAcquire(&d.bound, permits)
	switch {
	case ok:
		return p, nil
	case mayRefuse(log, id) && l.Overloaded(&d.bound, admit.MaxWait(ctx, log.Timeout)):
		return p, d.refuse(l)
	}
	t := l.Enqueue(permits)
	d.mu.Unlock()
	if d.waiters.Add(1) == 1 {
		wait.Signal(d.due)
	}
	err = await(ctx, log, id, t)
	d.waiters.Add(-1)
	d.mu.Lock()

	p, ok = l.Redeem(&d.bound, t)
	switch {
	case ok && ctx.Err() != nil:
		l.Release(&d.bound, p, false)
		return p, ctx.Err()
	case ok:
		return p, nil
	case err == rpctypes.ErrGRPCRequestTooManyRequests:
		return p, d.refuse(l)
	}
	return p, err
}

// await waits until the ticket t has been granted its permits. If that takes longer than admit.MaxWait, await returns
// "too many requests". There are two exceptions:
//   - If there is no raft leader, a write of any class waits longer. If no leader appears, the write fails with a
//     timeout, as it would in plain etcd.
//   - If there is a leader and the class is never rejected, the write keeps waiting.
func await(ctx context.Context, log *Log, id classID, t *admit.Ticket) error {
	first := admit.MaxWait(ctx, log.Timeout)
	timer := time.NewTimer(first)
	defer timer.Stop()
	for again := false; ; again = true {
		select {
		case <-t.Granted:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
		}
		switch led := log.Led(); {
		case led && !id.neverRejected():
			return rpctypes.ErrGRPCRequestTooManyRequests
		case !led && again:
			return rpctypes.ErrGRPCTimeout
		}
		timer.Reset(log.Timeout - first)
	}
}

// mayRefuse reports whether a write of that class may be refused because of overload. It is false for the classes that
// are never rejected, and while there is no raft leader.
func mayRefuse(log *Log, id classID) bool { return !id.neverRejected() && log.Led() }

// RejectEarly returns "too many requests" if the queue for permits is too long for req to get its turn in time. The
// method enter makes the same check later, but RejectEarly locks no mutex. Under heavy overload most writes end here,
// before anything is allocated for them.
func (d *admission) RejectEarly(ctx context.Context, req any) error {
	if d.waiters.Load() == 0 {
		return nil
	}
	if r := Describe(ctx, req); r.permits > 0 {
		return d.rejectEarly(ctx, r.class)
	}
	return nil
}

// refusesPut is like RejectEarly for a put without options, and runs before the request is allocated. It judges only
// puts of ordinary data, and returns false for all other classes.
func (d *admission) refusesPut(ctx context.Context, key string) bool {
	if d.waiters.Load() == 0 {
		return false
	}
	isData := key != "" && !strings.HasPrefix(key, ownPrefix) && !space.MayUseReserve(ctx)
	return isData && d.rejectEarly(ctx, classData) != nil
}

func (d *admission) rejectEarly(ctx context.Context, id classID) error {
	log := d.log.Load()
	l := &d.classes[id]
	if mayRefuse(log, id) && l.WasOverloaded(admit.MaxWait(ctx, log.Timeout)) {
		return d.refuse(l)
	}
	return nil
}

// refuse counts a refusal, marks the member as overloaded (see Load.Overloaded), and returns the error for the caller.
// Right after a raft election it does not mark the member. Writes have then piled up because there was no leader, not
// because of overload.
func (d *admission) refuse(l *class) error {
	l.refused.Add(1)
	if at := d.leaderships.elected.Load(); at == nil || time.Since(*at) > 2*d.log.Load().Election {
		d.calmAt.Store(int64(time.Since(d.opened) + overloadedFor))
	}
	return rpctypes.ErrGRPCRequestTooManyRequests
}

// Follow frees the permits of orphans, the writes whose callers have given up. It runs until the context life ends. An
// orphan may still be in the raft log, so Follow first proposes a no-op entry, and waits until that entry is applied. A
// member's proposals keep their order, so by then each earlier orphan is either applied or lost.
//
// While writes wait for permits, Follow also calls reclaimLost regularly.
func (d *admission) Follow(life context.Context) {
	for {
		var look <-chan time.Time
		if d.waiters.Load() > 0 {
			look = time.After(d.log.Load().Election / 4)
		}
		select {
		case <-d.due:
		case <-look:
			d.reclaimLost(d.leaderships.now.Load().ctx, d.log.Load().Election/2)
		case <-life.Done():
			return
		}
		d.mu.Lock()
		orphans := d.orphans
		d.orphans = nil
		d.mu.Unlock()
		mayBeInLog := slices.ContainsFunc(orphans, func(o orphan) bool { return o.led.Err() == nil })
		applied := mayBeInLog && d.catchUp(d.leaderships.now.Load().ctx)
		d.mu.Lock()
		for _, o := range orphans {
			o.class.Release(&d.bound, o.pass, applied)
		}
		d.mu.Unlock()
	}
}

// reclaimLost frees the permits of writes that were lost on their way to the leader, as happens while a member's
// connections come up. Otherwise the lost writes would block their class until their callers give up.
//
// The proposed writes of a class count as lost if two things are true. First, none of them has finished for minStall.
// Second, a later proposal has been applied, so they are not merely slow.
func (d *admission) reclaimLost(ctx context.Context, minStall time.Duration) {
	log := d.log.Load()
	began := time.Now()
	stalled := func(do func(*class)) {
		d.mu.Lock()
		defer d.mu.Unlock()
		for i := range d.classes {
			if l := &d.classes[i]; l.Waiting() > 0 && l.StalledFor() > time.Since(began)+minStall+time.Duration(d.brake.Load()) {
				do(l)
			}
		}
	}
	found := false
	stalled(func(*class) { found = true })
	if !found || !log.Led() {
		return
	}
	if d.catchUp(ctx) {
		stalled(func(l *class) { l.Reclaim(&d.bound) })
	}
}

// catchUp waits until the member has applied all that it has proposed so far. It proposes a no-op entry and waits for
// that entry. The proposal can get lost, so catchUp retries, with short timeouts at first. It returns false if the
// context led ends first, which happens after a change of the raft leader.
func (d *admission) catchUp(led context.Context) bool {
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

// Flush waits until each write of a past leadership is applied or lost, or until ctx is done.
func (d *admission) Flush(ctx context.Context, past *leadership) {
	if !d.hasWrites() { // an idle member adds nothing to the log
		<-ctx.Done()
		return
	}
	// A no-op entry would overtake writes that are not proposed yet.
	for past.unproposed.Load() > 0 {
		d.reclaimLost(ctx, FirstPause) // lost writes may hold all permits
		if !wait.Sleep(ctx, FirstPause) {
			return
		}
	}
	d.catchUp(ctx)
}

// hasWrites reports whether any write holds permits.
func (d *admission) hasWrites() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range d.classes {
		if d.classes[i].InUse() > 0 {
			return true
		}
	}
	return false
}

// Load says how busy admission control is.
type Load struct {
	Places int           // how many permits each priority class of writes may use at present
	Brake  time.Duration // how long each write is delayed, so that lagging members can catch up
	Lanes  []LaneLoad
	// Overloaded is true if there is a raft leader and one of these conditions holds:
	//   - A write was refused in the last 10 s. Refusals soon after an election (two election timeouts) do not count.
	//   - Writes are waiting for permits, and no write has succeeded for three election timeouts.
	Overloaded bool
}

// LaneLoad describes one priority class of writes.
type LaneLoad struct {
	Name    string
	Taken   int    // permits of writes that are proposed and not yet applied
	Waiting int    // writes that wait for permits
	Refused uint64 // writes refused since the member's start
}

// overloadedFor is how long a refusal counts as a sign of overload.
const overloadedFor = 10 * time.Second

// Load returns the present state of admission control.
func (d *admission) Load() Load {
	log := d.log.Load()
	if log == nil {
		return Load{}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	out := Load{Places: d.bound.Permits(), Brake: time.Duration(d.brake.Load()), Lanes: make([]LaneLoad, classCount), Overloaded: time.Since(d.opened) < time.Duration(d.calmAt.Load())}
	for i := range classCount {
		l := &d.classes[i]
		out.Lanes[i] = LaneLoad{Name: i.String(), Taken: l.InUse(), Waiting: l.Waiting(), Refused: l.refused.Load()}
		// A class is stalled if none of its proposed writes finishes. A stall counts as overload only if further writes
		// wait in the class, and no other class makes progress either. If another class makes progress, the stalled
		// writes were just lost on their way to the leader, as happens when a member starts.
		stalledFor := min(l.StalledFor(), time.Since(d.applied))
		if l.Waiting() > 0 && stalledFor > 3*log.Election {
			out.Overloaded = true
		}
	}
	out.Overloaded = out.Overloaded && log.Led()
	return out
}
