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
	// tellAfter is how long a node has problems before it tells the others. An election gives every node a
	// problem for a moment, and all would fetch that from all.
	tellAfter = 3 * time.Second
	// retellAfter is how long the texts stay while the codes are the same. Many have an age or a size in them.
	retellAfter = 15 * time.Second
	// A page is fetched again after these times, if its digest is not the announced one. Gossip announces
	// only a part of the digest.
	readAgain  = time.Minute
	retryAfter = 5 * time.Second
)

// A Board has the page that this node shows to the others, and the pages that it has read of theirs.
// The zero value is ready to use. No method blocks.
type Board struct {
	mu      sync.Mutex
	own     Page
	ailing  time.Time       // since when the node has had problems
	pages   map[string]Page // by node ID; replaced, never changed, so that facts can share it
	fetches map[string]fetch
	fetched wait.Notifier
}

// A fetch is the last request for a node's page.
type fetch struct {
	digest string // that caused it
	busy   bool
	again  time.Time // when it may be repeated for the same digest
}

// Post puts the node's status on its page. The status has the facts f.
func (b *Board) Post(f Facts, s Status) {
	b.mu.Lock()
	defer b.mu.Unlock()
	// No election causes a problem of the program or the site. And a process that keeps crashing has no time to wait.
	mayPass := func(p problem.Problem) bool { return !problem.Is(p.Code, problem.Advisory) }
	if !slices.ContainsFunc(s.Problems, mayPass) {
		b.ailing = time.Time{}
	} else if b.ailing.IsZero() {
		b.ailing = f.Now
	}
	if f.Now.Sub(b.ailing) < tellAfter {
		s.Problems = slices.DeleteFunc(slices.Clone(s.Problems), mayPass)
	}
	was, now := b.own.Own, newSheet(f.ID, s.Problems, f.Hung, f.Now)
	if now.ID != was.ID || Mark(now.Digest) != Mark(was.Digest) || (now.Digest != was.Digest && f.Now.Sub(was.at) >= retellAfter) {
		b.own.Own = now
	}
	b.own.Others, b.own.Relays = f.relay(s.Others)
}

// Page returns this node's page.
func (b *Board) Page() Page {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.own
	if p.Own.Digest == "" {
		p.Own.Digest = Well
	}
	return p
}

// Pages returns the pages of other nodes. The caller must not change them.
func (b *Board) Pages() map[string]Page {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.pages
}

// Due forgets the pages of all other nodes than these, and returns the sources to ask now. Take must follow
// for each.
func (b *Board) Due(sources []Source, now time.Time) (due []Source) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, last := range b.fetches {
		if !last.busy && !slices.ContainsFunc(sources, func(s Source) bool { return s.ID == id }) {
			b.pages = maps.Clone(b.pages)
			delete(b.pages, id)
			delete(b.fetches, id)
		}
	}
	for _, s := range sources {
		if !b.fetches[s.ID].busy && b.lacksLocked(s, now) {
			if b.fetches == nil {
				b.fetches = map[string]fetch{}
			}
			b.fetches[s.ID], due = fetch{digest: s.Digest, busy: true}, append(due, s)
		}
	}
	return due
}

func (b *Board) lacksLocked(s Source, now time.Time) bool {
	page, last := b.pages[s.ID], b.fetches[s.ID]
	return page.Own.Digest+page.Relays != s.Digest && (last.digest != s.Digest || !now.Before(last.again))
}

// Take ends a request. After an error the last page stays: the node still announces problems.
func (b *Board) Take(s Source, page Page, err error, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer b.fetched.Broadcast()
	if err != nil {
		b.fetches[s.ID] = fetch{digest: s.Digest, again: now.Add(retryAfter)}
		return
	}
	b.fetches[s.ID] = fetch{digest: s.Digest, again: now.Add(readAgain)}
	pages := map[string]Page{}
	maps.Copy(pages, b.pages)
	pages[s.ID], b.pages = page, pages
}

// Current reports whether no page of these sources is awaited. The channel closes when a request ends.
func (b *Board) Current(sources []Source, now time.Time) (bool, <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !slices.ContainsFunc(sources, func(s Source) bool { return b.lacksLocked(s, now) }), b.fetched.Changed()
}
