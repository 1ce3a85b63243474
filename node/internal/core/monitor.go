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
	reporter      diagnosis.Reporter
	names         diagnosis.Names          // of the members, for the log
	proxies       diagnosis.ServedMachines // that this node has seen
	outages       diagnosis.OutagePeriods  // of the other members that do not work
	exchange      diagnosis.Board          // the problems that this node tells, and has read
	cpu           cpuSampler               // whether the process gets processor time
	leaderKnown   diagnosis.Since          // since when a raft leader has been known
	leaderless    diagnosis.Since          // since when the member has known no leader
	lastHeartbeat atomic.Int64             // when the state loop last ran, in nanoseconds since processStart

	crashLoop   atomic.Pointer[diagnosis.CrashLoop] // that the journal showed at the start
	clockSkewed atomic.Bool                         // the last status had that problem
}

var processStart = time.Now()

// heartbeat notes that the state loop runs.
func (m *monitor) heartbeat() { m.lastHeartbeat.Store(int64(time.Since(processStart))) }

// loopAge returns how long ago the state loop last ran.
func (m *monitor) loopAge() time.Duration {
	return time.Since(processStart) - time.Duration(m.lastHeartbeat.Load())
}

// observeLeader records since when a leader has been known, or since when none has been known.
func (m *monitor) observeLeader(member *embed.Member) {
	hasLeader := member != nil && member.Status().Leader != 0
	m.leaderKnown.Note(hasLeader)
	m.leaderless.Note(member != nil && !hasLeader)
}

// addTo adds what the monitor knows to the facts.
func (m *monitor) addTo(f *diagnosis.Facts) {
	f.Led, f.Leaderless = m.leaderKnown.For(), m.leaderless.For()
	f.CrashLoop = m.crashLoop.Load()
	f.ClockWasApart = m.clockSkewed.Load()
	f.Missed, f.OutagePeriods, f.Pages, f.Starvation = m.proxies.Problems(f.Now), m.outages.All(), m.exchange.Pages(), m.cpu.Starvation()
}

// fetchTimeout is the timeout of a request for another node's problems.
const fetchTimeout = 5 * time.Second

// exchangeProblems tells the other nodes this node's problems, and begins to fetch their changed ones.
// Only the state loop calls it. The status has the facts f.
func (c *Core) exchangeProblems(ctx context.Context, f diagnosis.Facts, s diagnosis.Status) {
	c.monitor.outages.Note(f)
	c.monitor.clockSkewed.Store(s.ClockApart())
	cl := c.Cluster()
	if cl == nil {
		return
	}
	c.monitor.exchange.Post(f, s)
	if cl.Gossip != nil {
		cl.Gossip.SetProblems(c.monitor.gossipDigest())
	}
	for _, source := range c.monitor.exchange.Due(f.Sources(s.Members), f.Now) {
		c.loop.Go(func() {
			report, err := fetchReport(ctx, cl.Asker, source)
			if err != nil {
				c.Log.Debug("read the problems of another node", "node", source.ID, "err", err)
			}
			c.monitor.exchange.Take(source, report, err, time.Now())
		})
	}
}

func fetchReport(ctx context.Context, asker *bootstrap.Asker, s diagnosis.Source) (diagnosis.Page, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	b, err := asker.Problems(ctx, s.Addr, s.ID)
	if err != nil {
		return diagnosis.Page{}, err
	}
	return diagnosis.DecodePage(b, time.Now())
}

// awaitReports waits until the state loop has fetched the problems that the other nodes announce, or ctx ends.
func (c *Core) awaitReports(ctx context.Context) {
	_ = wait.Until(ctx, func() (bool, <-chan struct{}, error) { // the status says what is unread
		f := c.Facts()
		current, fetched := c.monitor.exchange.Current(f.Sources(f.Members()), f.Now)
		return current, fetched, nil
	})
}

// gossipDigest returns what gossip says of this node's problems.
func (m *monitor) gossipDigest() string { return diagnosis.Mark(m.exchange.Page().Own.Digest) }

// problemDigests returns what this node's answers say of its page.
func (m *monitor) problemDigests() (own, relays string) {
	p := m.exchange.Page()
	return p.Own.Digest, p.Relays
}

// serveProblems answers another node that asks for this node's page.
func (m *monitor) serveProblems() []byte { return m.exchange.Page().Encode(time.Now()) }
