package core

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/diagnosis"
)

// A monitor has what the state loop notes of this node and the others, for the status.
type monitor struct {
	reporter   diagnosis.Reporter
	names      diagnosis.Names          // of the members, for the log
	served     diagnosis.ServedMachines // that this node has seen
	outages    diagnosis.OutagePeriods  // of the other members that do not work
	board      diagnosis.Board          // the problems that this node tells, and has read
	pulse      pulse                    // whether the process gets processor time
	led        diagnosis.Since          // since when a raft leader has been known
	leaderless diagnosis.Since          // since when the member has known no leader
	ran        atomic.Int64             // when the state loop last ran, in nanoseconds since processStart

	crashLoop  atomic.Pointer[diagnosis.CrashLoop] // that the journal showed at the start
	clockApart atomic.Bool                         // the last status had that problem
}

var processStart = time.Now()

// beat notes that the state loop runs.
func (o *monitor) beat() { o.ran.Store(int64(time.Since(processStart))) }

// loopAge returns how long ago the state loop last ran.
func (o *monitor) loopAge() time.Duration {
	return time.Since(processStart) - time.Duration(o.ran.Load())
}

// watchLeader records since when a leader has been known, or since when none has been known.
func (o *monitor) watchLeader(m *embed.Member) {
	led := m != nil && m.Status().Leader != 0
	o.led.Note(led)
	o.leaderless.Note(m != nil && !led)
}

// addTo adds what the monitor knows to the facts.
func (o *monitor) addTo(f *diagnosis.Facts) {
	f.Led, f.Leaderless = o.led.For(), o.leaderless.For()
	f.CrashLoop = o.crashLoop.Load()
	f.ClockWasApart = o.clockApart.Load()
	f.Missed, f.OutagePeriods, f.Pages, f.Starvation = o.served.Problems(f.Now), o.outages.All(), o.board.Pages(), o.pulse.Starvation()
}

// fetchWait is the timeout of a request for another node's problems.
const fetchWait = 5 * time.Second

// share tells the other nodes this node's problems, and begins to fetch their changed ones.
// Only the state loop calls it. The status has the facts f.
func (n *Core) share(ctx context.Context, f diagnosis.Facts, s diagnosis.Status) {
	n.monitor.outages.Note(f)
	n.monitor.clockApart.Store(s.ClockApart())
	c := n.Cluster()
	if c == nil {
		return
	}
	n.monitor.board.Post(f, s)
	if c.Gossip != nil {
		c.Gossip.SetProblems(n.monitor.problemsMark())
	}
	for _, source := range n.monitor.board.Due(f.Sources(s.Members), f.Now) {
		n.loop.Go(func() {
			page, err := fetchPage(ctx, c.Asker, source)
			if err != nil {
				n.Log.Debug("read the problems of another node", "node", source.ID, "err", err)
			}
			n.monitor.board.Take(source, page, err, time.Now())
		})
	}
}

func fetchPage(ctx context.Context, asker *bootstrap.Asker, s diagnosis.Source) (diagnosis.Page, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchWait)
	defer cancel()
	b, err := asker.Problems(ctx, s.Addr, s.ID)
	if err != nil {
		return diagnosis.Page{}, err
	}
	return diagnosis.DecodePage(b, time.Now())
}

// awaitPages waits until the state loop has fetched the problems that the other nodes announce, or ctx ends.
func (n *Core) awaitPages(ctx context.Context) {
	_ = wait.Until(ctx, func() (bool, <-chan struct{}, error) { // the status says what is unread
		f := n.Facts()
		current, fetched := n.monitor.board.Current(f.Sources(f.Members()), f.Now)
		return current, fetched, nil
	})
}

// problemsMark returns what gossip says of this node's problems.
func (o *monitor) problemsMark() string { return diagnosis.Mark(o.board.Page().Own.Digest) }

// problemDigests returns what this node's answers say of its page.
func (o *monitor) problemDigests() (own, relays string) {
	p := o.board.Page()
	return p.Own.Digest, p.Relays
}

// serveProblems answers another node that asks for this node's page.
func (o *monitor) serveProblems() []byte { return o.board.Page().Encode(time.Now()) }
