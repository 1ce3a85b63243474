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
	// publishDelay debounces new problems. An election briefly gives every node one, and all would fetch it from all.
	publishDelay = 3 * time.Second
	// republishInterval limits text updates while the codes are unchanged. Many texts contain an age or a size.
	republishInterval = 15 * time.Second
	// A report is fetched again after these delays, if its digest is not the announced one. Gossip has only the short
	// digest.
	refetchInterval = time.Minute
	fetchRetryDelay = 5 * time.Second
)

// An Exchange holds the report that this node publishes, and those fetched from its peers. The zero value is ready to
// use. No method blocks.
type Exchange struct {
	mu             sync.Mutex
	own            Report
	unfitAt        time.Time // Facts.Now of the last PublishUnfitness that found a problem
	unhealthySince time.Time
	reports        map[string]Report // by node ID; copy-on-write, so that Facts can share it
	fetches        map[string]fetch
	fetched        wait.Notifier
}

// A fetch is the last request for a node's report.
type fetch struct {
	digest   string // that caused it
	inFlight bool
	retryAt  time.Time // when it may be repeated for the same digest
}

// PublishUnfitness is like Publish without its delay, if s has a problem that makes this node's member unfit.
func (e *Exchange) PublishUnfitness(f Facts, s Status) {
	if !slices.ContainsFunc(s.Problems, func(p problem.Problem) bool { return problem.RowOf(p.Code).Unfit != "" }) {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.unhealthySince, e.unfitAt = f.Now.Add(-publishDelay), f.Now
	e.publishLocked(f, s)
}

// Publish updates the local report from s, the status of f.
func (e *Exchange) Publish(f Facts, s Status) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !f.Now.Before(e.unfitAt) { // older facts would withdraw what PublishUnfitness has found
		e.publishLocked(f, s)
	}
}

func (e *Exchange) publishLocked(f Facts, s Status) {
	// Advisory problems are not debounced: no election causes one, and a crash-looping process has no time to wait.
	maybeTransient := func(p problem.Problem) bool { return !problem.Is(p.Code, problem.Advisory) }
	if !slices.ContainsFunc(s.Problems, maybeTransient) {
		e.unhealthySince = time.Time{}
	} else if e.unhealthySince.IsZero() {
		e.unhealthySince = f.Now
	}
	if f.Now.Sub(e.unhealthySince) < publishDelay {
		s.Problems = slices.DeleteFunc(slices.Clone(s.Problems), maybeTransient)
	}
	prev := e.own.Own
	next := newSummary(f.ID, s.Problems, f.Hung, f.Now)
	codesChanged := ShortDigest(next.Digest) != ShortDigest(prev.Digest)
	textsDue := next.Digest != prev.Digest && f.Now.Sub(prev.at) >= republishInterval
	if next.ID != prev.ID || codesChanged || textsDue {
		e.own.Own = next
	}
	e.own.Others, e.own.Relays = f.summariesToRelay(s.Others)
}

// LocalReport returns this node's report.
func (e *Exchange) LocalReport() Report {
	e.mu.Lock()
	defer e.mu.Unlock()
	p := e.own
	if p.Own.Digest == "" {
		p.Own.Digest = HealthyDigest
	}
	return p
}

// PeerReports returns the fetched reports by node ID. The caller must not modify them.
func (e *Exchange) PeerReports() map[string]Report {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.reports
}

// StartFetches drops the reports of nodes that are not in sources, and returns the sources to fetch now. The caller
// must call FinishFetch for each.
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
			e.fetches[s.ID] = fetch{digest: s.Digest, inFlight: true}
			due = append(due, s)
		}
	}
	return due
}

func (e *Exchange) needsFetchLocked(s Source, now time.Time) bool {
	report, last := e.reports[s.ID], e.fetches[s.ID]
	return report.Own.Digest+report.Relays != s.Digest && (last.digest != s.Digest || !now.Before(last.retryAt))
}

// FinishFetch records a result. After an error the previous report stays: the node still announces problems.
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
	reports[s.ID] = report
	e.reports = reports
}

// UpToDate reports whether no source needs a fetch. The channel closes when a fetch finishes.
func (e *Exchange) UpToDate(sources []Source, now time.Time) (bool, <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return !slices.ContainsFunc(sources, func(s Source) bool { return e.needsFetchLocked(s, now) }), e.fetched.Changed()
}
