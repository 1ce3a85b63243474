package diagnosis

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
)

const (
	// publishDelay is how long a node has problems before it tells the others. An election gives every node a
	// problem for a moment, and all would fetch that from all.
	publishDelay = 3 * time.Second
	// republishInterval is how long the texts stay while the codes are the same. Many have an age or a size in them.
	republishInterval = 15 * time.Second
	// A page is fetched again after these times, if its digest is not the announced one. Gossip announces
	// only a part of the digest.
	refetchInterval = time.Minute
	fetchRetryDelay = 5 * time.Second
)

// A Exchange has the page that this node shows to the others, and the pages that it has read of theirs.
// The zero value is ready to use. No method blocks.
type Exchange struct {
	mu             sync.Mutex
	own            Report
	unhealthySince time.Time         // since when the node has had problems
	reports        map[string]Report // by node ID; replaced, never changed, so that facts can share it
	fetches        map[string]fetch
	fetched        wait.Notifier
}

// A fetch is the last request for a node's page.
type fetch struct {
	digest   string // that caused it
	inFlight bool
	retryAt  time.Time // when it may be repeated for the same digest
}

// Publish puts the node's status on its page. The status has the facts f.
func (e *Exchange) Publish(f Facts, s Status) {
	e.mu.Lock()
	defer e.mu.Unlock()
	// No election causes a problem of the program or the site. And a process that keeps crashing has no time to wait.
	maybeTransient := func(p problem.Problem) bool { return !problem.Is(p.Code, problem.Advisory) }
	if !slices.ContainsFunc(s.Problems, maybeTransient) {
		e.unhealthySince = time.Time{}
	} else if e.unhealthySince.IsZero() {
		e.unhealthySince = f.Now
	}
	if f.Now.Sub(e.unhealthySince) < publishDelay {
		s.Problems = slices.DeleteFunc(slices.Clone(s.Problems), maybeTransient)
	}
	prev, next := e.own.Own, newSummary(f.ID, s.Problems, f.Hung, f.Now)
	if next.ID != prev.ID || ShortDigest(next.Digest) != ShortDigest(prev.Digest) || (next.Digest != prev.Digest && f.Now.Sub(prev.at) >= republishInterval) {
		e.own.Own = next
	}
	e.own.Others, e.own.Relays = f.summariesToRelay(s.Others)
}

// LocalReport returns this node's page.
func (e *Exchange) LocalReport() Report {
	e.mu.Lock()
	defer e.mu.Unlock()
	p := e.own
	if p.Own.Digest == "" {
		p.Own.Digest = HealthyDigest
	}
	return p
}

// PeerReports returns the pages of other nodes. The caller must not change them.
func (e *Exchange) PeerReports() map[string]Report {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.reports
}

// StartFetches forgets the pages of all other nodes than these, and returns the sources to ask now. Take must follow
// for each.
func (e *Exchange) StartFetches(sources []Source, now time.Time) (due []Source) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for id, last := range e.fetches {
		if !last.inFlight && !slices.ContainsFunc(sources, func(s Source) bool { return s.ID == id }) {
			e.reports = maps.Clone(e.reports)
			delete(e.reports, id)
			delete(e.fetches, id)
		}
	}
	for _, s := range sources {
		if !e.fetches[s.ID].inFlight && e.needsFetchLocked(s, now) {
			if e.fetches == nil {
				e.fetches = map[string]fetch{}
			}
			e.fetches[s.ID], due = fetch{digest: s.Digest, inFlight: true}, append(due, s)
		}
	}
	return due
}

func (e *Exchange) needsFetchLocked(s Source, now time.Time) bool {
	report, last := e.reports[s.ID], e.fetches[s.ID]
	return report.Own.Digest+report.Relays != s.Digest && (last.digest != s.Digest || !now.Before(last.retryAt))
}

// FinishFetch ends a request. After an error the last page stays: the node still announces problems.
func (e *Exchange) FinishFetch(s Source, report Report, err error, now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	defer e.fetched.Broadcast()
	if err != nil {
		e.fetches[s.ID] = fetch{digest: s.Digest, retryAt: now.Add(fetchRetryDelay)}
		return
	}
	e.fetches[s.ID] = fetch{digest: s.Digest, retryAt: now.Add(refetchInterval)}
	reports := map[string]Report{}
	maps.Copy(reports, e.reports)
	reports[s.ID], e.reports = report, reports
}

// UpToDate reports whether no page of these sources is awaited. The channel closes when a request ends.
func (e *Exchange) UpToDate(sources []Source, now time.Time) (bool, <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return !slices.ContainsFunc(sources, func(s Source) bool { return e.needsFetchLocked(s, now) }), e.fetched.Changed()
}
