package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// recheckDelay exceeds the time for which a status reuses the responses of other members.
const recheckDelay = 300 * time.Millisecond

// SafeToStop returns nil if the cluster keeps its quorum and its files without this node, as
// [MemberStatus].SafeToStop reports. Otherwise the error reports why not; it wraps [ErrNoQuorum] if the node
// has no quorum now. Call it before each stop of a rolling upgrade. It polls the other members twice, and
// does not wait for them to recover.
//
// SafeToStop reserves nothing; [Node.LockMaintenance] does. While one machine holds that lock, no other is safe to stop.
// With fewer than three voters, no voter is safe to stop.
// The leader is safe to stop only if the other voters reach each other; [MemberStatus].Unchecked says if that is
// unknown.
func (n *Node) SafeToStop(ctx context.Context) error {
	return confirmSafeToStop(ctx, func(ctx context.Context) (Status, error) {
		n.core.Refresh(ctx)
		return n.Status(), ctx.Err()
	})
}

// SafeToStop is [Node.SafeToStop] of the remote node.
func (r Remote) SafeToStop(ctx context.Context) error { return confirmSafeToStop(ctx, r.Status) }

// confirmSafeToStop checks twice, because the first status may miss a member that stopped just before the call.
func confirmSafeToStop(ctx context.Context, status func(context.Context) (Status, error)) error {
	check := func() error {
		s, err := status(ctx)
		if err != nil {
			return err
		}
		return s.checkSafeToStop()
	}
	if err := check(); err != nil {
		return err
	}
	if !wait.Sleep(ctx, recheckDelay) {
		return context.Cause(ctx)
	}
	return check()
}

func (s Status) checkSafeToStop() error {
	if s.Phase != Running || !s.Quorum { // a voter that is still starting does not know its role
		return fmt.Errorf("the node is %s, and has %w", s.Phase, ErrNoQuorum)
	}
	for _, m := range s.Members {
		if m.Self && !m.SafeToStop {
			return errors.New(cmp.Or(m.Needed, "the state of the other members is unknown"))
		}
	}
	if len(s.Members) == 0 {
		return errors.New("the members are not visible on an application's socket")
	}
	return nil
}

// serveSafeToStop has a path of its own, since /readyz ignores unknown parameters: a misspelled one would get 200.
func (c control) serveSafeToStop(w http.ResponseWriter, r *http.Request) {
	if err := c.SafeToStop(r.Context()); err != nil {
		http.Error(w, "not safe to stop: "+err.Error(), http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}
