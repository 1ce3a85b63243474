package node

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
)

const (
	catchUpWait = 5 * time.Second // for this node's member to reach the cluster's revision
	othersWait  = 2 * time.Second // for an answer of another member
)

// catchUp waits until this node's member has every write that the process has seen. Other members
// serve the process while the local member is cut off or is copying the data, so the local member
// may lack some writes.
//
// If no member answers, catchUp returns nil: this member's data may be the only data left.
func (s *snapshots) catchUp(ctx context.Context) error {
	m, _ := s.n.runner.current()
	seen := s.n.runner.slot.RemoteRevision()
	if m == nil || m.Revision() >= seen || hasMajority(ctx, m.Client(), catchUpWait) || m.Revision() >= seen {
		return nil
	}
	served := hasMajority(ctx, s.n.Etcd(), othersWait)
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("wait for this node's member to catch up: %w", context.Cause(ctx))
	case !served:
		s.n.log.Warn("the snapshot lacks the last writes, and no other member answers", "revision", m.Revision(), "seen", seen)
		return nil
	case m.Revision() >= seen:
		return nil
	}
	return behind(m, seen)
}

// hasMajority reports whether a linearizable read on c succeeds in time. The member that answers
// has then applied every acknowledged write.
func hasMajority(ctx context.Context, c *clientv3.Client, within time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	_, err := c.Get(ctx, "\x00", clientv3.WithCountOnly())
	return err == nil
}

func behind(m *embed.Member, seen int64) error {
	return &Error{Err: ErrSnapshot, Problem: Problem{Code: "snapshot-behind", What: "a snapshot of this node would lack writes that its programs have made",
		Why: fmt.Sprintf("its member is cut off or is still catching up: it has revision %d of %d", m.Revision(), seen),
		Do:  "on another voter: peer snapshot save; or see peer status, and try again later"}}
}
