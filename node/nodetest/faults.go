package nodetest

import (
	"hash/fnv"
	"math"
	"math/rand/v2"
	"sync"
	"time"
)

// A Fault is a kind of failure between a process and the server.
type Fault string

const (
	// Delay: a request, a response, a renewal or a watch's response takes up to
	// Faults.MaxDelay. This fault simulates a slow network, a lost packet that is
	// sent again, or a process on either side that collects garbage or gets no CPU.
	Delay Fault = "delay"

	// Error: a call is refused and has not been executed. This fault simulates a
	// connection that cannot be made (status Unavailable) and a server that has too
	// much to do (rpctypes.ErrTooManyRequests).
	Error Fault = "error"

	// Unknown: a write or a renewal is executed, now or up to MaxDelay later, and
	// its caller gets an error. This fault simulates four cases. The connection
	// breaks before the response (status Unavailable). The caller's deadline ends
	// first (context.DeadlineExceeded, or rpctypes.ErrTimeout without a deadline).
	// The request is still queued in the network or at a deposed leader when its
	// caller gives up. Or a leader dies after it has replicated the entry
	// (rpctypes.ErrTimeoutDueToLeaderFail).
	Unknown Fault = "unknown"

	// LostWatch: a watch delivers no events for up to MaxDelay, and then ends. Its
	// channel closes, sometimes after a response whose Err is rpctypes.ErrStopped.
	// The events that it was about to deliver are lost. This fault simulates a
	// member that stops, and a half-open connection.
	LostWatch Fault = "lost-watch"

	// Compaction: the server compacts its history, and a watch that is behind ends
	// with rpctypes.ErrCompacted. The events that it was about to deliver are lost.
	// This fault simulates a reader that is too slow, and a compactor that ran
	// while a connection was down. The compaction is real: reads of older revisions
	// fail from then on.
	Compaction Fault = "compaction"

	// NoLeader: for up to Faults.MaxNoLeader the process reaches no raft leader.
	// This fault simulates an election, and a process on the wrong side of a
	// partition. Writes fail with rpctypes.ErrNoLeader and are not executed. The
	// client retries reads and renewals until their context is done or the leader is
	// back. Serializable reads are answered. Watches get no events. Watches opened
	// with clientv3.WithRequireLeader end with ErrNoLeader after three election
	// timeouts (3 s), and new ones are refused. The server keeps running, so its
	// leases expire, whereas a real cluster without a leader expires none.
	NoLeader Fault = "no-leader"

	// NoSpace: puts and lease grants are refused with rpctypes.ErrNoSpace and not
	// executed. This fault simulates a disk that is nearly full, and a database at
	// its quota. Only VirtualNode.NoSpace causes it.
	NoSpace Fault = "no-space"
)

// Faults specifies how often things go wrong. Each rate is a probability between 0
// and 1. A random decision is made for each call, each response of a watch, and
// each watch that is opened. The sum of the rates should be at most 1.
type Faults struct {
	Delay      float64 // per call, and per response of a watch
	Error      float64 // per call
	Unknown    float64 // per write or renewal
	LostWatch  float64 // per response of a watch, and per watch that is opened
	Compaction float64 // per response of a watch
	NoLeader   float64 // per call; starts a period without a leader

	// MaxDelay bounds delays; most delays are far shorter. Zero means 3 s.
	MaxDelay time.Duration

	// MaxNoLeader bounds a period without a leader. Zero means 5 s.
	MaxNoLeader time.Duration
}

// DefaultFaults are the rates that the Faults methods use without an argument. They
// simulate a bad day: about a sixth of all calls get a fault.
var DefaultFaults = Faults{Delay: 0.08, Error: 0.03, Unknown: 0.04, LostWatch: 0.04, Compaction: 0.03, NoLeader: 0.002}

func (f Faults) withDefaults() Faults {
	if f.MaxDelay <= 0 {
		f.MaxDelay = 3 * time.Second
	}
	if f.MaxNoLeader <= 0 {
		f.MaxNoLeader = 5 * time.Second
	}
	return f
}

// faultsOrDefault returns the faults for an optional last argument.
func faultsOrDefault(f []Faults) *Faults {
	c := DefaultFaults
	if len(f) > 0 {
		c = f[0]
	}
	c = c.withDefaults()
	return &c
}

// faultSite is where a decision about a fault is made.
type faultSite uint8

const (
	atRead   faultSite = iota // a call without effects
	atLocal                   // a call that one member answers alone
	atWrite                   // a call with effects, and a renewal
	atPut                     // a call with effects that needs space
	atOpen                    // a watch that is opened
	atEvents                  // a response of a watch
)

// A decision selects the fault of one call. Each draws the same number of random values, so that a method's n-th
// decision does not depend on the results of earlier ones.
type decision struct {
	fault   Fault         // "" = none
	after   bool          // Delay: delay the response instead of the request; Unknown: execute later
	variant uint64        // which error
	wait    time.Duration // Delay, Unknown, LostWatch
	span    time.Duration // NoLeader
}

// faultSource makes the decisions of one process. Each method has its own random
// stream, derived from the seed, the process's name and the method's name. So
// other calls do not affect it.
type faultSource struct {
	seed    int64
	process string

	mu      sync.Mutex
	streams map[string]*rand.Rand
}

func newFaultSource(seed int64, process string) *faultSource {
	return &faultSource{seed: seed, process: process, streams: map[string]*rand.Rand{}}
}

func (s *faultSource) decide(method string, at faultSite, f *Faults) decision {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.streams[method]
	if r == nil {
		h := fnv.New64a()
		h.Write([]byte(s.process + "\x00" + method))
		r = rand.New(rand.NewPCG(uint64(s.seed), h.Sum64()))
		s.streams[method] = r
	}
	u := r.Float64()
	length := r.Float64()
	span := r.Float64()
	variant := r.Uint64()
	if f == nil {
		return decision{}
	}
	v := decision{
		variant: variant >> 1,
		after:   variant&1 == 0,
		wait:    time.Duration(math.Pow(length, 3) * float64(f.MaxDelay)),
		span:    time.Duration(span * float64(f.MaxNoLeader)),
	}
	for _, c := range ratesAt(at, f) {
		if u < c.p {
			v.fault = c.fault
			return v
		}
		u -= c.p
	}
	return decision{}
}

type faultRate struct {
	fault Fault
	p     float64
}

// ratesAt returns the faults that are possible at a site.
func ratesAt(at faultSite, f *Faults) []faultRate {
	switch at {
	case atRead:
		return []faultRate{{Delay, f.Delay}, {Error, f.Error}, {NoLeader, f.NoLeader}}
	case atLocal:
		return []faultRate{{Delay, f.Delay}, {Error, f.Error}}
	case atWrite, atPut:
		return []faultRate{{Delay, f.Delay}, {Error, f.Error}, {NoLeader, f.NoLeader}, {Unknown, f.Unknown}}
	case atOpen:
		return []faultRate{{LostWatch, f.LostWatch}}
	}
	return []faultRate{{Delay, f.Delay}, {LostWatch, f.LostWatch}, {Compaction, f.Compaction}}
}
