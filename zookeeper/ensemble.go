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
// mode that it tells monitors.

const (
	answerWithin = time.Second      // a server that takes longer to answer a call is absent
	doubtWithin  = 30 * time.Second // the same, for a server whose own clock has gone back
	rollLasts    = 5 * time.Second  // requests of monitors start no roll call while the last one is younger than this
	rollEvery    = time.Hour        // clocks drift
	clockStep    = time.Second      // a server whose clock was set by more says hello again
)

// A reportKind says what a report asks for. Each kind is answered by the one before it.
type reportKind int32

const (
	noReport reportKind = iota
	answering
	calling
	greeting // the server or its clock is new, so the others must call to learn that clock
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
	from := wire.Read(value)
	r := report{reportKind(from.Int32()), from.Text(), from.Int64(), from.Int64(), from.Int64()}
	return r, !from.Bad() && r.kind >= answering && r.kind <= greeting
}

// An ensemble is what a server knows about the others.
type ensemble struct {
	began time.Time        // uptimes count from it
	peers map[string]*peer // by the names of their nodes

	owed reportKind    // the report that is to be sent
	wake chan struct{} // owed has grown

	calledAt     time.Time // when the last call of any server was seen
	callRevision int64     // of this server's last call
	callUptime   int64     // when it sent that

	epoch   int64 // this server's wall clock less its uptime, when it last said hello
	greeted bool  // this server has seen its hello in the watch
	doubts  bool  // its clock is behind the reports that it has loaded, and no other server has answered yet
	ready   bool  // the others have had their time to answer that hello
}

// A peer is the server of another node.
type peer struct {
	owes    int64     // the revision of a call that it has not answered, or 0
	askedAt time.Time // since when it owes an answer

	timed bool
	epoch int64 // its wall clock less our uptime, which no step of our own clock changes
}

func (s *server) uptime() int64 { return time.Since(s.ensemble.began).Milliseconds() }

func (e *ensemble) owe(kind reportKind) {
	if kind > e.owed {
		e.owed = kind
		wait.Signal(e.wake)
	}
}

// loadPeers notes the servers that have reported before, and says hello.
func (s *server) loadPeers(reports []*mvccpb.KeyValue) {
	e := &s.ensemble
	for _, kv := range reports {
		if r, ok := decodeReport(kv.Value); ok {
			e.doubts = e.doubts || r.clock-s.wallClock().UnixMilli() > time.Minute.Milliseconds()
			e.peers[string(kv.Key[len(serverKeys):])] = &peer{}
		}
	}
	delete(e.peers, s.Node)
	s.sayHello()
}

func (s *server) sayHello() {
	e := &s.ensemble
	e.epoch = s.wallClock().UnixMilli() - s.uptime()
	e.greeted = false
	e.ready = false
	e.owe(greeting)
}

// sendReports puts the reports that are owed, until the server ends.
func (s *server) sendReports() {
	e := &s.ensemble
	for try := 0; ; {
		select {
		case <-e.wake:
		case <-s.life.Done():
			return
		}
		var r report
		s.locked(func() {
			r, e.owed = report{e.owed, s.name, s.revision, s.wallClock().UnixMilli(), s.uptime()}, noReport
		})
		if r.kind == noReport {
			continue
		}
		ctx, cancel := forTry(space.Reserve(s.life), try)
		_, err := s.client.Put(ctx, serverKeys+s.Node, r.encode())
		cancel()
		if err == nil {
			try = 0
			continue
		}
		wait.Backoff(s.life, try)
		try++
		s.locked(func() { e.owe(r.kind) })
	}
}

func (s *server) sawReport(kv *mvccpb.KeyValue) {
	e := &s.ensemble
	node := string(kv.Key[len(serverKeys):])
	now := time.Now()
	r, ok := decodeReport(kv.Value)
	if !ok {
		return
	}
	if r.server == s.name && r.kind >= calling {
		e.callRevision, e.callUptime = kv.ModRevision, r.uptime
		e.greeted = e.greeted || r.kind == greeting
	}
	if node != s.Node {
		s.heardPeer(node, r)
		e.owe(r.kind - 1)
	}
	if r.kind >= calling {
		e.calledAt = now
		for name, p := range e.peers {
			if name == node {
				continue
			}
			if p.owes == 0 {
				p.askedAt = now
			}
			p.owes = kv.ModRevision
		}
	}
	if !e.ready {
		wait.Signal(s.normal.wake)
	}
}

// heardPeer records another server's report. A report that answers our call was made after that call, however late it
// arrives. That bounds the other server's clock. Only an estimate outside these bounds is changed, so the delay of
// reports does not move clocks that agree.
func (s *server) heardPeer(node string, r report) {
	e := &s.ensemble
	p := e.peers[node]
	if p == nil {
		p = &peer{}
		e.peers[node] = p
	}
	if r.seen >= p.owes {
		p.owes = 0
	}
	if e.callRevision == 0 || r.seen < e.callRevision {
		return
	}
	if !p.timed {
		p.timed = true
		p.epoch = e.epoch
		e.doubts = false
	}
	if least, most := r.clock-s.uptime(), r.clock-e.callUptime; p.epoch < least-1 || p.epoch > most+1 { // 1 is for rounding
		p.epoch = least
	}
}

// awaited reports whether the peer may still answer in time.
func (p *peer) awaited(now time.Time, within time.Duration) bool {
	return p.owes != 0 && now.Sub(p.askedAt) < within
}

// answered reports whether each peer has answered, or has had the duration within to do so.
func (e *ensemble) answered(now time.Time, within time.Duration) bool {
	for _, p := range e.peers {
		if p.awaited(now, within) {
			return false
		}
	}
	return true
}

// clockReady reports whether the server may write times into znodes. It must not before it has asked the others.
func (s *server) clockReady(now time.Time) bool {
	e := &s.ensemble
	if step := s.wallClock().UnixMilli() - s.uptime() - e.epoch; max(step, -step) > clockStep.Milliseconds() {
		s.sayHello()
	}
	within := answerWithin
	if e.doubts {
		within = doubtWithin
	}
	e.ready = e.ready || (e.greeted && e.answered(now, within))
	return e.ready
}

// clock returns the time of the ensemble: the median of its clocks, so a single wrong clock is outvoted. An even number
// of clocks has two medians. The later one then gives znodes their times, and the earlier one ends their TTLs. So
// neither clock can make a znode expire early.
func (s *server) clock() (early, late int64) {
	clocks := append(make([]int64, 0, 8), s.wallClock().UnixMilli())
	for _, p := range s.ensemble.peers {
		if p.timed {
			clocks = append(clocks, p.epoch+s.uptime())
		}
	}
	slices.Sort(clocks)
	return clocks[(len(clocks)-1)/2], clocks[len(clocks)/2]
}

// callIfOlder begins a roll call, unless the last one is younger than age. It reports whether no call was needed.
func (e *ensemble) callIfOlder(now time.Time, age time.Duration) (young bool) {
	young = len(e.peers) == 0 || now.Sub(e.calledAt) < age
	if !young {
		e.owe(calling)
	}
	return young
}

// awaitRoll waits a moment, until the roll is recent and complete.
func (s *server) awaitRoll() {
	e := &s.ensemble
	began := time.Now()
	done := false
	s.locked(func() { done = e.callIfOlder(began, rollLasts) && e.answered(began, answerWithin) })
	for !done && time.Since(began) < wordWithin && wait.Sleep(s.life, 5*time.Millisecond) {
		s.locked(func() { done = began.Sub(e.calledAt) < rollLasts && e.answered(time.Now(), answerWithin) })
	}
}

// mode returns what monitors are told. No server does more than the others, but tools want to see one leader. That is
// the first by name of those that run.
func (s *server) mode(now time.Time) (mode string, followers int) {
	present := maps.Clone(s.ensemble.peers)
	maps.DeleteFunc(present, func(_ string, p *peer) bool { return p.owes != 0 && !p.awaited(now, answerWithin) })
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
