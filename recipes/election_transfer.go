package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
)

// comparePreference compares candidates: the latest named successor comes first, then the higher
// priority.
func comparePreference(a, b session.Value) int {
	return cmp.Or(cmp.Compare(a.Successor, b.Successor), cmp.Compare(a.Priority, b.Priority))
}

// preferredCandidate returns the candidate to which this claim, at the head of the wait queue, should yield: the
// earliest of the most preferred ones, if it is strictly preferred to this claim. It ignores the keys in skipped.
func (r request) preferredCandidate(cl *session.Claim, skipped []string) (best session.Entry, ok bool) {
	if !r.kind.Yields {
		return session.Entry{}, false
	}
	cl.Position(func(p session.Position) {
		best = session.Entry{Key: cl.Key, Value: r.value}
		if p.At >= 0 {
			best.Value = p.Order[p.At].Value // a leader may have named it its successor
		}
		for _, e := range p.Order {
			if comparePreference(e.Value, best.Value) > 0 && !slices.Contains(skipped, e.Key) {
				best, ok = e, true
			}
		}
	})
	return best, ok
}

// Transfer passes the leadership to another candidate. It names that candidate the successor, to which all others
// yield, and then resigns (see Resign).
//
// to is the candidate's owner (Options.Owner). The last colon and the text after it may be left out: "box2" also
// matches "box2:4711". If several candidates match, the earliest counts. to can also be the ID of the node that the
// candidate uses, or the key of its claim. The node's ID distinguishes machines that share a name. If it is empty, the
// next candidate leads.
//
// If no such candidate is waiting, the error wraps ErrNoCandidate. A candidate whose health check fails is not in the
// wait queue. After any error, except an error of Resign, this leader keeps leading.
func (l *Leadership) Transfer(ctx context.Context, to string) error {
	if to != "" {
		actx, cancel := context.WithCancel(ctx)
		defer cancel()
		if _, _, err := l.c.markSuccessor(l.Context(actx), l.req, to, l.Held); err != nil {
			return err
		}
	}
	return l.Resign(ctx)
}

// Transfer asks the leader to step down for another candidate. Leadership.Transfer explains the argument to. Under Run
// the context of the leader's callback is cancelled. A leadership without a callback ends immediately.
//
// Transfer returns when the leader has stepped down, or immediately if to already leads. If ctx is done first, the
// request remains in effect. The error wraps ErrNoCandidate if there is no leader, if no such candidate is waiting, or
// if either uses etcd's own election, which does not support transfers.
func (e *Election) Transfer(ctx context.Context, to string) error {
	if e.err != nil {
		return e.err
	}
	l := e.c.engine.WaitQueue(session.Election, e.req.name)
	defer l.View.Release()
	leader, at, err := e.c.markSuccessor(ctx, e.req, to, nil)
	if err != nil || at == 0 {
		return err
	}
	l.ObserveRevision(at) // otherwise a stale cache could show an older leader as the new one
	for now, err := range e.Observe(ctx) {
		if err != nil {
			return fmt.Errorf("%s was asked to step down, and has not done so yet: %w", leader.Value.Owner, err)
		}
		if now.Fence != leader.Rev { // a leader after the transfer
			break
		}
	}
	return nil
}

// markSuccessor marks the claim that to names as the leader's successor. It returns the leader and the revision of the
// marks, which is 0 if none were needed. If the caller is not the leader (own is nil), it also marks the leader's claim
// as asked to step down. One transaction replaces exactly the values that were read, so a late request changes nothing.
func (c *Client) markSuccessor(ctx context.Context, r request, to string, own *Held) (leader session.Entry, at int64, err error) {
	what := fmt.Sprintf("name the next leader of %q", r.name)
	var asked session.Entry // the leader that an unanswered attempt may have asked
	for try := 1; ; try++ {
		var order []session.Entry
		var rev int64
		err := c.engine.Retry(ctx, what, func(ctx context.Context) (err error) {
			order, _, rev, err = c.engine.ReadWaitQueue(ctx, r.kind, r.name)
			return err
		})
		ownLeads := own != nil && len(order) > 0 && order[0].Key == own.claim.Key
		if own != nil && err == nil && !ownLeads {
			own.claim.MarkDeleted()
		}
		if own != nil && own.ctx.Err() != nil {
			return session.Entry{}, 0, fmt.Errorf("%s: %w", what, context.Cause(own.ctx))
		}
		if err != nil {
			return session.Entry{}, 0, err
		}
		askedLeaderLeft := asked.Rev != 0 && (len(order) == 0 || order[0].Rev != asked.Rev)
		if to == "" && askedLeaderLeft {
			return session.Entry{}, 0, nil // it has stepped down; do not ask the next leader too
		}
		marked, err := transferRequest{r.name, to, rev, c.opt.Owner, own != nil}.claimUpdates(order)
		if err != nil || len(marked) == 0 {
			return session.Entry{}, 0, err
		}
		at, err := c.updateClaims(ctx, order[0], marked)
		switch {
		case at != 0:
			return order[0], at, nil
		case err == nil: // the wait queue has changed; read it again
		case session.IsRejected(err):
			return session.Entry{}, 0, fmt.Errorf("%s: %w", what, session.WithAdvice(err))
		case !wait.Backoff(ctx, try):
			return session.Entry{}, 0, fmt.Errorf("%s: %w", what, errors.Join(wait.Cause(ctx), ErrUnknownOutcome))
		default:
			asked = order[0]
		}
	}
}

// updateClaims replaces values of claims if they are unchanged and leader still leads. It returns
// the revision, or 0 if something has changed.
func (c *Client) updateClaims(ctx context.Context, leader session.Entry, claims []session.Entry) (int64, error) {
	tctx, cancel := context.WithTimeout(ctx, session.RequestTimeout)
	defer cancel()
	ifs := []clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(leader.Key), "=", leader.Rev)}
	var then []clientv3.Op
	for _, e := range claims {
		ifs = append(ifs, clientv3.Compare(clientv3.ModRevision(e.Key), "=", e.Mod))
		then = append(then, clientv3.OpPut(e.Key, e.Value.Encode(), clientv3.WithIgnoreLease()))
	}
	r, err := c.engine.Etcd.Txn(tctx).If(ifs...).Then(then...).Commit()
	if err != nil || !r.Succeeded {
		return 0, err
	}
	return r.Header.Revision, nil
}

// A transferRequest asks that a certain candidate should lead next.
type transferRequest struct {
	election string
	to       string // empty: the next candidate
	rev      int64  // when it was made; the latest request counts
	by       string
	own      bool // whether the leader itself asks
}

// claimUpdates returns the claims to change, with their new values; none if the request is fulfilled already. It is a
// pure function.
func (t transferRequest) claimUpdates(order []session.Entry) (marked []session.Entry, err error) {
	if len(order) == 0 {
		return nil, t.noCandidateError("there is no leader", "the election has no candidates",
			"wait for a leader: "+session.Election.Command("watch", t.election))
	}
	leader := order[0]
	switch {
	case t.own:
	case matchesName(leader, t.to):
		return nil, nil
	case leader.IsForeign():
		return nil, t.noCandidateError("the leader cannot be asked to resign", "it is one of etcd's own elections: "+leader.Key, "stop its process")
	default:
		leader.Value.StepDownBy = cmp.Or(t.by, "somebody")
		marked = append(marked, leader)
	}
	if t.to == "" {
		return marked, nil
	}
	i := slices.IndexFunc(order[1:], func(e session.Entry) bool { return matchesName(e, t.to) }) + 1
	if i == 0 {
		return nil, t.noCandidateError(fmt.Sprintf("%q is not a candidate", t.to),
			"no candidate has that name; a candidate leaves the election while its health check fails",
			"list the candidates: "+session.Election.Command("show", t.election))
	}
	successor := order[i]
	if successor.IsForeign() {
		return nil, t.noCandidateError(successor.Key+" cannot be named the next leader",
			"it is one of etcd's own elections, where no successor can be named", "stop the candidates that are ahead of it")
	}
	successor.Value.Successor = t.rev
	return append(marked, successor), nil
}

func (t transferRequest) noCandidateError(what, why, do string) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "no-candidate", What: fmt.Sprintf("election %q: %s", t.election, what), Why: why, Do: do,
	}, Err: ErrNoCandidate}
}

// matchesName reports whether a name that an operator typed identifies this claim.
func matchesName(e session.Entry, name string) bool {
	owner := e.Value.Owner
	if machine, _, ok := strings.CutLast(owner, ":"); ok && name == machine {
		return name != ""
	}
	return name != "" && (name == owner || name == e.Value.Node || name == e.Key)
}
