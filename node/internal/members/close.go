package members

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/bootstrap"
)

// leaveWait bounds how long Close waits for this node to leave.
const leaveWait = 15 * time.Second

// Closing takes a member out of its cluster until its next start, if Config.LeaveOnClose says
// so. A node that cannot leave closes anyway, and stays a member.
func (n *Members) Closing() {
	if !n.LeaveOnClose || n.Life.Err() != nil || n.Cluster().Member == nil || !n.Cluster().Member.State().Started {
		return
	}
	ctx, cancel := context.WithTimeout(n.Life, leaveWait)
	defer cancel()
	if err := n.part(ctx); err != nil {
		n.Log.Warn("this node is shutting down without having left its cluster", "err", err)
	}
}

func (n *Members) part(ctx context.Context) error {
	if err := n.lastVoter(); err != nil {
		return err
	}
	n.ReleaseHolds(ctx)
	if ctx.Err() != nil { // do not leave: the locks that are still held need the member
		return errors.New("its callbacks have not returned")
	}
	if err := n.Cluster().Member.Part(ctx); err != nil {
		return err
	}
	var last error // if all nodes close at once, this one may become the only remaining member
	err := n.AwaitDriver(ctx, func(d bootstrap.DriverStatus) bool {
		if d.State.Started {
			last = n.lastVoter()
		}
		return !d.State.Started || last != nil
	})
	return errors.Join(err, last)
}

// lastVoter refuses to leave if the member list has no other member.
func (n *Members) lastVoter() error {
	if len(n.Raft().List) == 1 {
		return errors.New("it is the only member")
	}
	return nil
}
