package core

import (
	"context"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/diagnosis"
)

// fetchWait is the timeout of a request for another node's problems.
const fetchWait = 5 * time.Second

// share tells the other nodes this node's problems, and begins to fetch those of theirs that have changed.
// Only the state loop calls it. The status has the facts f.
func (n *Core) share(ctx context.Context, f diagnosis.Facts, s diagnosis.Status) {
	n.spells.Note(f)
	c := n.Cluster()
	if c == nil {
		return
	}
	n.board.Post(f, s)
	if c.gossip != nil {
		c.gossip.SetProblems(n.problemsMark())
	}
	for _, source := range n.board.Due(f.Sources(s.Members), f.Now) {
		n.loop.Go(func() {
			page, err := fetchPage(ctx, c.Asker, source)
			if err != nil {
				n.Log.Debug("read the problems of another node", "node", source.ID, "err", err)
			}
			n.board.Take(source, page, err, time.Now())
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
		current, fetched := n.board.Current(f.Sources(f.Members()), f.Now)
		return current, fetched, nil
	})
}

// problemsMark returns what gossip says of this node's problems.
func (n *Core) problemsMark() string { return diagnosis.Mark(n.board.Page().Own.Digest) }

// problemDigests returns what this node's answers say of its page.
func (n *Core) problemDigests() (own, relays string) {
	p := n.board.Page()
	return p.Own.Digest, p.Relays
}

// serveProblems answers another node that asks for this node's page.
func (n *Core) serveProblems() []byte { return n.board.Page().Encode(time.Now()) }
