package zookeeper

import (
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// The servers of an application use a roll call to learn which of them run, and what their clocks say. Each server puts
// its reports under its own key, and sees the other reports through the watch. That needs no lease, which would make
// the application look used. An idle port writes only once an hour.
//
// No report changes the tree. The roll call only decides the time that a server writes into its entries, and the
// mode that it reports to monitors.

const (
	rollCallTimeout     = time.Second      // a server that takes longer to answer a call is absent
	suspectClockTimeout = 30 * time.Second // the same, for a server whose own clock has gone back
	rollCallTTL         = 5 * time.Second  // requests of monitors start no roll call while the last one is younger than this
	rollCallInterval    = time.Hour        // clocks drift
	maxClockStep        = time.Second      // a server whose clock was set by more says hello again
)

// A reportKind is the type of a report. Each kind is answered by the preceding one.
type reportKind int32

const (
	reportNone reportKind = iota
	reportReply
	reportCall
	reportHello // the server or its clock is new, so the others must call to learn that clock
)

// A report is the value of a key below serverKeys. Later versions may append fields.
type report struct {
	kind   reportKind
	server string // its random name
	seen   int64  // the revision up to which it had applied the log
	clock  int64  // its wall clock, in milliseconds since 1970
	uptime int64  // its monotonic clock, in milliseconds since its start
}

func (r report) encode() string {
	return string(wire.Writer{}.Int32(int32(r.kind)).Text(r.server).Int64(r.seen).Int64(r.clock).Int64(r.uptime))
}

func decodeReport(value []byte) (_ report, ok bool) {
	from := wire.NewReader(value)
	r := report{reportKind(from.Int32()), from.Text(), from.Int64(), from.Int64(), from.Int64()}
	return r, !from.Truncated() && r.kind >= reportReply && r.kind <= reportHello
}

// An ensemble is what a server knows about the others.
type ensemble struct {
	startedAt time.Time        // uptimes count from it
	peers     map[string]*peer // by the names of their nodes

	pending reportKind    // the report that is to be sent
	wake    chan struct{} // signalled when pending is raised

	calledAt     time.Time // when the last call of any server was seen
	callRevision int64     // of this server's last call
	callUptime   int64     // when it sent that

	epoch        int64 // this server's wall clock less its uptime, when it last said hello
	helloSeen    bool  // this server has seen its hello in the watch
	clockSuspect bool  // its clock is behind the reports that it has loaded, and no other server has answered yet
	ready        bool  // the others have had their time to answer that hello
}

// A peer is the server of another node.
type peer struct {
	pendingCall  int64 // the revision of a call that it has not answered, or 0
	pendingSince time.Time

	hasClock bool
	epoch    int64 // its wall clock less our uptime, which no step of our own clock changes
}

func (s *server) uptime() int64 { return time.Since(s.ensemble.startedAt).Milliseconds() }

func (e *ensemble) scheduleReport(kind reportKind) {
	if kind > e.pending {
		e.pending = kind
		wait.Signal(e.wake)
	}
}

// loadPeers records the servers that have reported before, and schedules a hello.
func (s *server) loadPeers(reports []*mvccpb.KeyValue) {
	e := &s.ensemble
	for _, kv := range reports {
		if r, ok := decodeReport(kv.Value); ok {
			e.clockSuspect = e.clockSuspect || r.clock-s.wallClock().UnixMilli() > time.Minute.Milliseconds()
			e.peers[string(kv.Key[len(serverKeys):])] = &peer{}
		}
	}
	delete(e.peers, s.Node)
	s.scheduleHello()
}

func (s *server) scheduleHello() {
	e := &s.ensemble
	e.epoch = s.wallClock().UnixMilli() - s.uptime()
	e.helloSeen = false
	e.ready = false
	e.scheduleReport(reportHello)
}

// sendReports puts pending reports until the server stops.
func (s *server) sendReports() {
	e := &s.ensemble
	for try := 0; ; {
		select {
		case <-e.wake:
		case <-s.ctx.Done():
			return
		}
		var r report
		s.withLock(func() {
			r = report{e.pending, s.name, s.revision, s.wallClock().UnixMilli(), s.uptime()}
			e.pending = reportNone
		})
		if r.kind == reportNone {
			continue
		}
		ctx, cancel := attemptContext(space.Reserve(s.ctx), try)
		_, err := s.client.Put(ctx, serverKeys+s.Node, r.encode())
		cancel()
		if err == nil {
			try = 0
			continue
		}
		wait.Backoff(s.ctx, try)
		try++
		s.withLock(func() { e.scheduleReport(r.kind) })
	}
}

func (s *server) onReport(kv *mvccpb.KeyValue) {
	e := &s.ensemble
	node := string(kv.Key[len(serverKeys):])
	now := time.Now()
	r, ok := decodeReport(kv.Value)
	if !ok {
		return
	}
	if r.server == s.name && r.kind >= reportCall {
		e.callRevision, e.callUptime = kv.ModRevision, r.uptime
		e.helloSeen = e.helloSeen || r.kind == reportHello
	}
	if node != s.Node {
		s.updatePeer(node, r)
		e.scheduleReport(r.kind - 1)
	}
	if r.kind >= reportCall {
		e.calledAt = now
		for name, p := range e.peers {
			if name == node {
				continue
			}
			if p.pendingCall == 0 {
				p.pendingSince = now
			}
			p.pendingCall = kv.ModRevision
		}
	}
	if !e.ready {
		wait.Signal(s.normal.wake)
	}
}

// updatePeer records another server's report. A report that answers our call was made after that call, however late it
// arrives. That bounds the other server's clock. Only an estimate outside these bounds is changed, so the delay of
// reports does not move clocks that agree.
func (s *server) updatePeer(node string, r report) {
	e := &s.ensemble
	p := e.peers[node]
	if p == nil {
		p = &peer{}
		e.peers[node] = p
	}
	if r.seen >= p.pendingCall {
		p.pendingCall = 0
	}
	if e.callRevision == 0 || r.seen < e.callRevision {
		return
	}
	if !p.hasClock {
		p.hasClock = true
		p.epoch = e.epoch
		e.clockSuspect = false
	}
	if lower, upper := r.clock-s.uptime(), r.clock-e.callUptime; p.epoch < lower-1 || p.epoch > upper+1 { // 1 is for rounding
		p.epoch = lower
	}
}

// isAwaited reports whether the peer may still answer in time.
func (p *peer) isAwaited(now time.Time, timeout time.Duration) bool {
	return p.pendingCall != 0 && now.Sub(p.pendingSince) < timeout
}

// rollCallDone reports whether each peer has replied or timed out.
func (e *ensemble) rollCallDone(now time.Time, timeout time.Duration) bool {
	for _, p := range e.peers {
		if p.isAwaited(now, timeout) {
			return false
		}
	}
	return true
}

// clockReady reports whether the server may write timestamps into znodes, which requires a finished roll call.
func (s *server) clockReady(now time.Time) bool {
	e := &s.ensemble
	if step := s.wallClock().UnixMilli() - s.uptime() - e.epoch; max(step, -step) > maxClockStep.Milliseconds() {
		s.scheduleHello()
	}
	timeout := rollCallTimeout
	if e.clockSuspect {
		timeout = suspectClockTimeout
	}
	e.ready = e.ready || (e.helloSeen && e.rollCallDone(now, timeout))
	return e.ready
}

// medianClock returns the time of the ensemble: the median of its clocks, so a single wrong clock is outvoted. An even
// number of clocks has two medians. The later one then gives znodes their times, and the earlier one ends their TTLs.
// So neither clock can make a znode expire early.
func (s *server) medianClock() (early, late int64) {
	clocks := append(make([]int64, 0, 8), s.wallClock().UnixMilli())
	for _, p := range s.ensemble.peers {
		if p.hasClock {
			clocks = append(clocks, p.epoch+s.uptime())
		}
	}
	slices.Sort(clocks)
	return clocks[(len(clocks)-1)/2], clocks[len(clocks)/2]
}

// maybeStartRollCall begins a roll call, unless the last one is younger than age. It reports whether no call was
// needed.
func (e *ensemble) maybeStartRollCall(now time.Time, age time.Duration) (fresh bool) {
	fresh = len(e.peers) == 0 || now.Sub(e.calledAt) < age
	if !fresh {
		e.scheduleReport(reportCall)
	}
	return fresh
}

// awaitRollCall waits briefly for a recent, finished roll call.
func (s *server) awaitRollCall() {
	e := &s.ensemble
	start := time.Now()
	done := false
	s.withLock(func() { done = e.maybeStartRollCall(start, rollCallTTL) && e.rollCallDone(start, rollCallTimeout) })
	for !done && time.Since(start) < commandTimeout && wait.Sleep(s.ctx, 5*time.Millisecond) {
		s.withLock(func() { done = start.Sub(e.calledAt) < rollCallTTL && e.rollCallDone(time.Now(), rollCallTimeout) })
	}
}

// mode returns the role that is reported to monitors. All servers are equal, but tools expect one leader. That is the
// running server whose name sorts first.
func (s *server) mode(now time.Time) (mode string, followers int) {
	present := maps.Clone(s.ensemble.peers)
	maps.DeleteFunc(present, func(_ string, p *peer) bool { return p.pendingCall != 0 && !p.isAwaited(now, rollCallTimeout) })
	for node := range present {
		if node < s.Node {
			return "follower", 0
		}
	}
	if len(s.ensemble.peers) == 0 {
		return "standalone", 0
	}
	return "leader", len(present)
}
