package members

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/bootstrap"
)

// leaveTimeout bounds how long Close waits for this node to leave.
const leaveTimeout = 15 * time.Second

// Closing implements Config.LeaveOnClose. A node that cannot leave closes anyway, and stays a member.
func (m *Members) Closing() {
	if !m.LeaveOnClose || m.Ctx.Err() != nil || m.Cluster().Member == nil || !m.Cluster().Member.State().Started {
		return
	}
	ctx, cancel := context.WithTimeout(m.Ctx, leaveTimeout)
	defer cancel()
	if err := m.leaveUntilRestart(ctx); err != nil {
		m.Log.Warn("this node is shutting down without having left its cluster", "err", err)
	}
}

func (m *Members) leaveUntilRestart(ctx context.Context) error {
	if err := m.checkNotLastMember(); err != nil {
		return err
	}
	m.ReleaseHolds(ctx)
	if ctx.Err() != nil { // do not leave: the locks that are still held need the member
		return errors.New("its callbacks have not returned")
	}
	if err := m.Cluster().Member.Part(ctx); err != nil {
		return err
	}
	var lastMemberErr error // if all nodes close at once, this one may become the only remaining member
	err := m.AwaitDriver(ctx, func(d bootstrap.DriverStatus) bool {
		if d.State.Started {
			lastMemberErr = m.checkNotLastMember()
		}
		return !d.State.Started || lastMemberErr != nil
	})
	return errors.Join(err, lastMemberErr)
}

func (m *Members) checkNotLastMember() error {
	if len(m.Raft().List) == 1 {
		return errors.New("it is the only member")
	}
	return nil
}
