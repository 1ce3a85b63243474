package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/replace"
)

// Each member takes snapshots, and one of them copies its own to another machine. copierKey has that
// node's ID. The key has no lease and changes only with the copier. A write for each copy would make the
// next snapshot due, and an idle cluster would never rest. Two copiers at a time do no harm.
const copierKey = "/quorate/v1/sys/copier"

const (
	copyAgain = 5 * time.Minute // the longest pause after a failure
	copyLimit = time.Hour       // the least time that a copy may take
)

// A copier is what this node knows of its copies. Only CopyOut changes it.
type copier struct {
	began  time.Time
	copied string    // the name of the snapshot that was copied last
	tried  string    // and of the one that was tried last,
	at     time.Time // at this time
	saves  int64     // and after so many calls of Save
	err    error     // why that try failed
	owed   time.Time // since when a snapshot waits for its copy; zero if none does
	each   time.Duration
}

// A turn is what a node does about the role of the copier.
type turn int

const (
	leave  turn = iota // another node copies
	keep               // this node copies
	claim              // nobody copies, and this node can
	resign             // this node is named, and cannot
)

// turnOf decides for the node self. named is the value of copierKey. A node is able if it has a way to
// copy, and its last snapshot and its last copy did not fail.
func turnOf(self, named string, able bool, members []diagnosis.Member) turn {
	runs := func(m diagnosis.Member) bool {
		return m.ID == named && m.Role != "" && m.Gossip == "alive" && !m.Silent
	}
	switch {
	case named == self && able:
		return keep
	case named == self:
		return resign
	case able && !slices.ContainsFunc(members, runs):
		return claim
	}
	return leave
}

// CopyOut copies new snapshots by n.Copy, until ctx ends. A node without n.Copy only gives up the role
// of the copier, which an earlier configuration may have left to it.
func (n *Backup) CopyOut(ctx context.Context) {
	if n.Copy == nil && n.Cluster() == nil {
		return
	}
	c := copier{began: time.Now()}
	if was := n.copies.Load(); was != nil {
		c = *was
	}
	for wait.Sleep(ctx, n.look()) {
		m := n.Member()
		if m == nil {
			c.err, c.owed = nil, time.Time{}
			n.noteCopies(c)
			continue
		}
		role := keep
		if n.Cluster() != nil {
			failed := n.problems.Load()
			role = n.takeTurn(ctx, m.Client(), n.Copy != nil && c.err == nil && (failed == nil || len(*failed) == 0))
		}
		if n.Copy != nil {
			c.each = datadir.SnapshotEach(max(n.Every, 0), m.Status().DBInUse)
			n.copyNewest(ctx, &c, role == keep || role == claim)
		} else if role == leave && n.CaughtUp(m) {
			return
		}
	}
}

// takeTurn reads the role from the node's own member, and claims it or gives it up. If a claim gets no
// answer, it returns claim all the same: without a majority, or in a full database, copies matter most.
func (n *Backup) takeTurn(ctx context.Context, etcd *clientv3.Client, able bool) turn {
	ctx, cancel := context.WithTimeout(ctx, othersWait)
	defer cancel()
	r, err := etcd.Get(ctx, copierKey, clientv3.WithSerializable())
	if err != nil {
		return resign // so that it is read again
	}
	named, rev := "", int64(0)
	if len(r.Kvs) > 0 {
		named, rev = string(r.Kvs[0].Value), r.Kvs[0].ModRevision
	}
	status := n.Status()
	role, op := turnOf(status.ID, named, able, status.Members), clientv3.OpDelete(copierKey)
	switch role {
	case keep, leave:
		return role
	case claim:
		op = clientv3.OpPut(copierKey, status.ID)
	}
	if done, err := n.Etcd().Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(copierKey), "=", rev)).Then(op).Commit(); err == nil && !done.Succeeded && role == claim {
		return leave
	}
	return role
}

// copyNewest copies the newest snapshot if that is due. A node that is not the copier copies what a person
// has saved on it. It also tries again after a failure, since only a success shows that it is able.
func (n *Backup) copyNewest(ctx context.Context, c *copier, isCopier bool) {
	all, err := n.List()
	if err != nil {
		return // Keep says so
	}
	var s replace.Snapshot
	if len(all) > 0 && !all[0].Former {
		s = all[0]
	}
	savedHere := s.Saved && !s.Time.Before(c.began.Truncate(time.Minute))
	if s.Name == "" || s.Name == c.copied || !isCopier && !savedHere && c.err == nil {
		c.err, c.owed = nil, time.Time{}
		n.noteCopies(*c)
		return
	}
	saves := n.saves.Load() // without a write in between, a second save has the name of the first
	if s.Name == c.tried && saves == c.saves && time.Since(c.at) < min(copyAgain, c.each) {
		return
	}
	if c.owed.IsZero() {
		c.owed = time.Now()
	}
	n.noteCopies(*c)
	limited, cancel := context.WithTimeoutCause(ctx, max(copyLimit, c.each), errors.New("the copy has not ended in time"))
	defer cancel()
	switch err = n.Copy(limited, s); {
	case ctx.Err() != nil:
		return
	case err != nil:
		c.err = errors.Join(context.Cause(limited), err)
		n.Log.Warn("copy a snapshot", "snapshot", s.Name, "err", c.err)
	default:
		c.copied, c.err, c.owed = s.Name, nil, time.Time{}
		n.Events.Add(events.Event{Type: "snapshot_copied", Name: s.Path, Text: "a snapshot was copied: " + s.Path})
	}
	c.tried, c.at, c.saves = s.Name, time.Now(), saves
	n.noteCopies(*c)
}

func (n *Backup) noteCopies(c copier) { n.copies.Store(&c) }

// problems takes the time, so that it also tells of a copy that hangs.
func (c *copier) problems(now time.Time) (all []problem.Problem) {
	if c == nil {
		return nil
	}
	why := "the copy is still under way, or hangs"
	if c.err != nil {
		why = c.err.Error()
		all = append(all, problem.Problem{Code: "snapshot-copy-failed", What: "this node could not copy its newest snapshot", Why: why,
			Do: "correct the target of snapshots.copy; the node retries within five minutes, or at once after: peer snapshot save"})
	}
	if old := now.Sub(c.owed); !c.owed.IsZero() && old > snapshotOld*c.each {
		all = append(all, problem.Problem{Code: "snapshot-copy-old", What: fmt.Sprintf("this node has copied none of its snapshots of the last %v", rounded(old)), Why: why,
			Do: "check that the target of snapshots.copy can be reached, and has room"})
	}
	return all
}
