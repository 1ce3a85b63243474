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
	names         diagnosis.Names         // of the members, for the log
	proxies       diagnosis.ProxyTracker  // that this node has seen
	outages       diagnosis.OutageTracker // of the other members that do not work
	exchange      diagnosis.Exchange      // the problems that this node tells, and has read
	cpu           cpuSampler              // whether the process gets CPU time
	leaderKnown   diagnosis.Stopwatch     // since when a raft leader has been known
	leaderless    diagnosis.Stopwatch     // since when the member has known no leader
	lastHeartbeat atomic.Int64            // when the state loop last ran, in nanoseconds since processStart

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
	m.leaderKnown.Set(hasLeader)
	m.leaderless.Set(member != nil && !hasLeader)
}

// addTo adds what the monitor knows to the facts.
func (m *monitor) addTo(f *diagnosis.Facts) {
	f.LeaderKnownFor, f.Leaderless = m.leaderKnown.Elapsed(), m.leaderless.Elapsed()
	f.CrashLoop = m.crashLoop.Load()
	f.HadClockSkew = m.clockSkewed.Load()
	f.MissingProxies, f.OutagePeriods, f.PeerReports, f.Starvation = m.proxies.Problems(f.Now), m.outages.All(), m.exchange.PeerReports(), m.cpu.Starvation()
}

// fetchTimeout is the timeout of a request for another node's problems.
const fetchTimeout = 5 * time.Second

// exchangeProblems tells the other nodes this node's problems, and begins to fetch their changed ones.
// Only the state loop calls it. The status has the facts f.
func (c *Core) exchangeProblems(ctx context.Context, f diagnosis.Facts, s diagnosis.Status) {
	c.monitor.outages.Observe(f)
	c.monitor.clockSkewed.Store(s.HasClockSkew())
	cl := c.Cluster()
	if cl == nil {
		return
	}
	c.monitor.exchange.Publish(f, s)
	if cl.Gossip != nil {
		cl.Gossip.SetProblems(c.monitor.gossipDigest())
	}
	for _, source := range c.monitor.exchange.StartFetches(f.Sources(s.Members), f.Now) {
		c.loop.Go(func() {
			report, err := fetchReport(ctx, cl.Asker, source)
			if err != nil {
				c.Log.Debug("read the problems of another node", "node", source.ID, "err", err)
			}
			c.monitor.exchange.FinishFetch(source, report, err, time.Now())
		})
	}
}

func fetchReport(ctx context.Context, asker *bootstrap.Asker, s diagnosis.Source) (diagnosis.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	b, err := asker.Problems(ctx, s.Addr, s.ID)
	if err != nil {
		return diagnosis.Report{}, err
	}
	return diagnosis.DecodeReport(b, time.Now())
}

// awaitReports waits until the state loop has fetched the problems that the other nodes announce, or ctx is done.
func (c *Core) awaitReports(ctx context.Context) {
	_ = wait.Until(ctx, func() (bool, <-chan struct{}, error) { // the status says what is unread
		f := c.Facts()
		current, fetched := c.monitor.exchange.UpToDate(f.Sources(f.Members()), f.Now)
		return current, fetched, nil
	})
}

// gossipDigest returns what gossip says of this node's problems.
func (m *monitor) gossipDigest() string {
	return diagnosis.ShortDigest(m.exchange.LocalReport().Own.Digest)
}

// problemDigests returns what this node's answers say of its page.
func (m *monitor) problemDigests() (own, relays string) {
	p := m.exchange.LocalReport()
	return p.Own.Digest, p.Relays
}

// serveProblems answers another node that asks for this node's page.
func (m *monitor) serveProblems() []byte { return m.exchange.LocalReport().Encode(time.Now()) }
