package core

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/diagnosis"
)

// A monitor holds the state loop's observations, for the status.
type monitor struct {
	reporter      diagnosis.Reporter
	names         diagnosis.Names // of the members, for the log
	proxies       diagnosis.ProxyTracker
	outages       diagnosis.OutageTracker
	exchange      diagnosis.Exchange
	cpu           cpuSampler
	leaderKnown   diagnosis.Stopwatch
	leaderless    diagnosis.Stopwatch
	lastHeartbeat atomic.Int64 // of the state loop, in nanoseconds since processStart

	crashLoop   atomic.Pointer[diagnosis.CrashLoop] // detected in the journal at startup
	clockSkewed atomic.Bool                         // in the last status
}

var processStart = time.Now()

func (m *monitor) heartbeat() { m.lastHeartbeat.Store(int64(time.Since(processStart))) }

// loopAge returns how long ago the state loop last ran.
func (m *monitor) loopAge() time.Duration {
	return time.Since(processStart) - time.Duration(m.lastHeartbeat.Load())
}

func (m *monitor) observeLeader(member *embed.Member) {
	hasLeader := member != nil && member.Status().Leader != 0
	m.leaderKnown.Set(hasLeader)
	m.leaderless.Set(member != nil && !hasLeader)
}

// addTo adds what the monitor knows to the facts.
func (m *monitor) addTo(f *diagnosis.Facts) {
	f.LeaderKnownFor = m.leaderKnown.Elapsed()
	f.Leaderless = m.leaderless.Elapsed()
	f.CrashLoop = m.crashLoop.Load()
	f.HadClockSkew = m.clockSkewed.Load()
	f.MissingProxies = m.proxies.Problems(f.Now)
	f.OutagePeriods = m.outages.All()
	f.PeerReports = m.exchange.PeerReports()
	f.Starvation = m.cpu.Starvation()
}

// fetchTimeout is the timeout of a request for another node's problems.
const fetchTimeout = 5 * time.Second

// exchangeProblems publishes this node's problems, and starts to fetch the peers' changed ones. Only the state loop
// calls it.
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
			report, err := fetchReport(ctx, cl.RPCClient, source)
			if err != nil {
				c.Log.Debug("read the problems of another node", "node", source.ID, "err", err)
			}
			c.monitor.exchange.FinishFetch(source, report, err, time.Now())
		})
	}
}

// PublishUnfitness measures the disk now. If this node's member is unfit, its next responses tell the other nodes so.
func (c *Core) PublishUnfitness() {
	if m := c.Member(); m != nil {
		m.MeasureSpace()
	}
	f := c.Facts()
	c.monitor.exchange.PublishUnfitness(f, c.StatusOf(f))
	if cl := c.Cluster(); cl != nil && cl.Gossip != nil {
		cl.Gossip.SetProblems(c.monitor.gossipDigest())
	}
}

func fetchReport(ctx context.Context, client *rpc.Client, s diagnosis.Source) (diagnosis.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	b, err := client.Problems(ctx, s.Addr, s.ID)
	if err != nil {
		return diagnosis.Report{}, err
	}
	return diagnosis.DecodeReport(b, time.Now())
}

// awaitReports waits until the state loop has fetched the problems that the other nodes announce, or ctx is done.
func (c *Core) awaitReports(ctx context.Context) {
	_ = wait.Until(ctx, func() (bool, <-chan struct{}, error) { // the status shows what was not fetched
		f := c.Facts()
		current, fetched := c.monitor.exchange.UpToDate(f.Sources(f.Members()), f.Now)
		return current, fetched, nil
	})
}

func (m *monitor) gossipDigest() string {
	return diagnosis.ShortDigest(m.exchange.LocalReport().Own.Digest)
}

// problemDigests returns the digests that this node's cluster RPC responses carry.
func (m *monitor) problemDigests() (own, relays string) {
	p := m.exchange.LocalReport()
	return p.Own.Digest, p.Relays
}

// serveProblems handles a peer's request for this node's problem report.
func (m *monitor) serveProblems() []byte { return m.exchange.LocalReport().Encode(time.Now()) }
