package session

import (
	"context"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// ErrAgain says that a claim failed through no fault of its caller, who should make another.
var ErrAgain = errors.New("claim lost while waiting")

// Yield moves this process to the end of the wait queue: one transaction deletes the claim and puts another one, if the
// preferred claim to is still waiting. The claim must be at the head, and nobody may know yet that it holds. If to has
// left, the claim keeps its position and Yield returns nil and no error.
//
// After an error the outcome is unknown, and the caller must withdraw both claims. Keys of claims are never used again,
// so a late request does no harm.
func (cl *Claim) Yield(ctx context.Context, value string, to Entry) (behind *Claim, err error) {
	tctx, cancel := context.WithTimeout(ctx, TryTimeout)
	defer cancel()
	e := cl.WaitQueue.View.Engine
	rev, _, _ := cl.Look()
	cl.WaitQueue.View.join()
	next := cl.WaitQueue.Enter(cl.Session)
	defer func() {
		if behind == nil {
			next.Withdraw()
		}
	}()
	next.tries = 1
	t, err := e.Etcd.Txn(tctx).
		If(clientv3.Compare(clientv3.CreateRevision(cl.Key), "=", rev), clientv3.Compare(clientv3.CreateRevision(to.Key), "=", to.Rev),
			Absent(next.Key), Absent(next.void)).
		Then(append(cl.removal(cl.mayArrive(rev)), clientv3.OpPut(next.Key, value, clientv3.WithLease(cl.Session.ID)))...).
		Else(clientv3.OpGet(cl.Key, clientv3.WithKeysOnly())).
		Commit()
	if (err == nil && !t.Succeeded) || Refused(err) || Busy(err) {
		next.tries = 0
	}
	switch {
	case LeaseGone(err):
		cl.Session.End(ErrLeaseGone)
		return nil, ErrAgain
	case Refused(err), Busy(err): // for want of space, say: this claim holds then, rather than none
		return nil, nil
	case err != nil:
		return nil, ErrAgain
	case t.Succeeded:
		cl.removed()
		next.confirm(t.Header.Revision, false)
		return next, nil
	case len(Ranged(t, 0)) == 0:
		return nil, ErrAgain
	}
	return nil, nil
}
