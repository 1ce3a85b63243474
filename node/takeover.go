package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed/memberdir"
)

// takeOverPatience is how long TakeOver retries while a lost machine has not yet been silent for long
// enough.
const takeOverPatience = 30 * time.Second

// TakeOverOptions says which machines are lost. The zero value only asks what would happen.
type TakeOverOptions struct {
	// Lost has the names or node IDs of the lost machines, as [TakeOverReport.Lost] gives them. By
	// setting it, a person confirms that these machines are off. Never fill it in without asking a
	// person.
	Lost []string `json:"lost,omitempty"`
}

// A TakeOverReport says what a take-over would do, or did. Its texts are for a product's customers:
// show all of Text, and have the person agree to Confirm before you pass Lost to TakeOver. The
// wording may change.
type TakeOverReport struct {
	Done    bool     `json:"done"`              // the node has taken over; false for a preview
	Lost    []string `json:"lost"`              // the machines that it goes on without
	Text    []string `json:"text"`              // paragraphs of plain text
	Confirm string   `json:"confirm,omitempty"` // what the person must affirm, as the label of a check box; empty once Done
	Kept    string   `json:"kept,omitempty"`    // once Done, the name in DataDir of the data as it was before
}

// TakeOver lets this node go on alone with its data, after the machines that it needs for a majority
// are permanently lost. Without Lost it changes nothing, and says what would happen or why it is
// refused.
//
// No program can tell a dead machine from a broken cable. If a machine that was called lost still runs,
// there are two clusters, and one lock can have two holders. So a person must have switched that
// machine off.
//
// The node becomes the only voter of a new cluster, under a new node ID. The last writes before the loss
// may be missing. Keys on leases are gone, and fences go on growing. The process loses what it holds, and
// its calls wait. If anybody held a lock, nothing is served for that lock's TTL. Other machines join the
// new cluster automatically. A lost machine that returns also joins, unless it has kept running. In that
// case there are two sides, and the side that has written less stops with the problem "taken-over". On a
// node that has stopped for this reason, [Node.GiveUpData] joins the other side, and TakeOver makes the
// other side stop.
//
// A lost machine must have been silent for 10 seconds; with Lost, TakeOver waits for that. Once the
// member has stopped, ctx no longer cancels the call. A refusal wraps [ErrMembers], and nothing has changed.
func (n *Node) TakeOver(ctx context.Context, opts ...TakeOverOptions) (TakeOverReport, error) {
	return n.takeOver(ctx, rules.Word{Lost: first(opts).Lost, After: rules.LostAfter})
}

func (n *Node) takeOver(ctx context.Context, w rules.Word) (TakeOverReport, error) {
	t := &takingOver{n: n, word: w}
	t.word.Lost = nil
	for _, name := range w.Lost {
		t.word.Lost = append(t.word.Lost, strings.TrimSpace(name))
	}
	if len(w.Lost) == 0 {
		end, err := n.takeTurn(ctx)
		if err != nil {
			return TakeOverReport{}, err
		}
		defer end()
		if err := t.check(ctx); err != nil {
			return TakeOverReport{}, err
		}
		return t.preview(), nil
	}
	for began := time.Now(); ; {
		err := n.renew(ctx, renewal{why: "it goes on without " + strings.Join(t.word.Lost, ", "), check: func() error { return t.check(ctx) }, endHeld: true, change: t.change})
		if n.id() == t.id && n.Err() == nil { // a new ID in the state file means success, even after an error
			break
		}
		if !t.verdict.Soon || time.Since(began) > takeOverPatience {
			return TakeOverReport{}, err
		}
		select {
		case <-time.After(250 * time.Millisecond):
		case <-ctx.Done():
			return TakeOverReport{}, errors.Join(err, context.Cause(ctx))
		case <-n.life.Done():
			return TakeOverReport{}, context.Cause(n.life)
		}
	}
	did := t.report()
	n.log.Warn("this node has taken over", "lost", did.Lost, "kept", did.Kept)
	n.events.add(Event{Type: "took_over", Name: strings.Join(did.Lost, ","), Text: did.Text[0]})
	n.awaitService()
	return did, nil
}

// takingOver is one call of TakeOver.
type takingOver struct {
	n       *Node
	word    rules.Word
	verdict rules.Verdict
	silent  []lostPorts // the lost nodes' ports on which nothing listened during check
	data    *restoring
	id      string // the new node ID, once it is chosen
	kept    string
}

// check asks all other nodes again, and refuses unless the rules allow the take-over.
func (t *takingOver) check(ctx context.Context) error {
	n, c := t.n, t.n.cluster()
	t.verdict = rules.Verdict{}
	switch {
	case c == nil:
		return refused("take-over-needless", "there is no need to go on alone", "this machine works alone already", "nothing")
	case n.cfg.Client:
		return notMember("it has no data to go on with")
	}
	asked := time.Now()
	ports := portsOfSilent(c.driver.Status())
	open := make(chan []string, 1)
	go func() { open <- n.listening(ctx, ports) }()
	n.askOthers(ctx, asked, stopTimeout)
	t.word.Open = <-open
	d := c.driver.Status()
	if ctx.Err() != nil {
		return fmt.Errorf("ask the other nodes: %w", context.Cause(ctx))
	}
	if d.Asked.Before(asked) { // answers from before this check prove nothing
		return refused("take-over-unchecked", "this machine cannot go on alone now", "it could not check whether the others answer", "fix this machine's problems first: peer status")
	}
	if t.verdict = d.MayTakeOver(t.word); t.verdict.Refusal != nil {
		return &Error{Problem: t.verdict.Refusal.Problem(), Err: ErrMembers}
	}
	t.silent = slices.DeleteFunc(ports, func(p lostPorts) bool {
		return slices.Contains(t.word.Open, p.node.ID) || !slices.ContainsFunc(t.verdict.Lost, func(l rules.LostNode) bool { return l.ID == p.node.ID })
	})
	return t.checkRoom()
}

func (t *takingOver) checkRoom() (err error) {
	dir := t.n.dir
	t.data = &restoring{dir: dir, log: t.n.log, peerURL: t.n.cluster().own.PeerURL, from: origin{kept: memberdir.Kept{Dir: dir.Member(), Log: dir.Log()}}}
	if t.data.from.info.Size, err = t.data.from.kept.Size(); err != nil {
		return fmt.Errorf("look at this node's data: %w", err)
	}
	var p *Error
	if errors.As(t.data.check(0), &p) {
		return refused(p.Code, "this machine cannot go on alone, since it must copy its data first", p.What+": "+p.Why, p.Do)
	}
	return nil
}

// change creates a new cluster from the stopped member's data. One write of the state file commits
// it, so after a crash the take-over has happened completely or not at all.
func (t *takingOver) change(ctx context.Context) error {
	n, r, was := t.n, t.data, t.n.state
	stopped := time.Now()
	if (was.Yields != nil) != (t.verdict.Overruled != nil) || !was.Member {
		return refused("take-over-unchecked", "this machine cannot go on alone now", "another machine has just come back", "look again: peer status")
	}
	data, err := lookAt(n.dir)
	if err != nil {
		return err
	}
	held, known := r.held(true)
	if err := r.takeIn(ctx); err != nil {
		return err
	}
	if held > 0 { // a program on a third machine may hold a lock of the old cluster
		n.events.add(Event{Type: "taking_over", Text: fmt.Sprintf("nothing is served for %v, since a lock may still be held", held)})
		select {
		case <-time.After(time.Until(stopped.Add(held))):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if back := n.listening(ctx, t.silent); back != nil {
			at := slices.IndexFunc(t.silent, func(p lostPorts) bool { return p.node.ID == back[0] })
			return &Error{Problem: rules.Reason{Code: "take-over-answers", Nodes: []rules.NodeRef{t.silent[at].node}}.Problem(), Err: ErrMembers}
		}
	}
	now := rules.TakenOver(was, bootstrap.NewState().ID, data.End, t.verdict.Overruled)
	t.id = now.ID
	t.kept, err = r.order(&now, known, time.Now())
	return err
}
