package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/replace"
)

// Each member takes snapshots, and one of them copies its own to another machine. copierKey has that
// node's ID. The key has no lease and changes only with the copier. Two copiers at a time do no harm.
const copierKey = "/quorate/v1/sys/copier"

const (
	copyAgain = 5 * time.Minute // the longest pause after a failure
	copyLimit = time.Hour       // the least time that a copy may take

	// copyIdle is how many intervals a write may go uncopied before another node takes the role. The first is
	// for the snapshot to become due, and the second for its copy.
	copyIdle = 2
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

	member   *embed.Member // the fields below are about its data
	revision int64         // of the snapshot that was copied last
	mark     mark
	backlog  backlog
	role     observation // when copierKey was seen to change

	sameDisk *Directory // the target, while it is on the disk of the data
}

// interval returns the time between two snapshots, but no less than the others need to learn of a copy.
func (c *copier) interval() time.Duration { return max(c.each, snapshotLook) }

// idle reports whether the node that has the role has had its time, and writes are still not copied.
func (c *copier) idle(now time.Time) bool {
	return min(c.backlog.age(now), now.Sub(c.role.at)) > copyIdle*c.interval()
}

// A copierAction is what a node does about the role of the copier.
type copierAction int

const (
	leave  copierAction = iota // another node copies
	keep                       // this node copies
	claim                      // nobody copies, and this node can
	resign                     // this node is named, and cannot
)

// actionOf decides for the node self. named is the value of copierKey. A node is able if it has a way to
// copy, and its last snapshot and its last copy did not fail. idle is the result of copier.idle.
func actionOf(self, named string, able, idle bool, members []diagnosis.Member) copierAction {
	runs := func(m diagnosis.Member) bool {
		return !idle && m.ID == named && m.Role != "" && m.Gossip == "alive" && !m.Silent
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
		if m != c.member {
			c.member = m
			c.copied = ""
			c.revision = 0
			c.mark = mark{}
			c.backlog = nil
		}
		if m == nil {
			c.err = nil
			c.owed = time.Time{}
			c.sameDisk = nil
			n.noteCopies(c)
			continue
		}
		status := m.Status()
		c.each = datadir.SnapshotEach(max(n.Every, 0), status.DBInUse)
		role := keep
		if n.Cluster() != nil {
			failed := n.problems.Load()
			role = n.updateRole(ctx, &c, n.Copy != nil && c.err == nil && (failed == nil || len(*failed) == 0))
		}
		if n.Copy == nil {
			if role == leave && n.CaughtUp(m) {
				return
			}
			continue
		}
		if c.sameDisk != nil && !c.sameDisk.sharesDisk(ctx, n.Dir.Path) {
			c.sameDisk, c.copied = nil, "" // the disk is mounted now, and lacks the newest snapshot
		}
		n.copyNewest(ctx, &c, role == keep || role == claim)
		if n.Cluster() != nil && status.Leader != 0 && c.revision > c.mark.covers() {
			n.putMark(ctx, c.mark, c.revision)
		}
		if status.Leader == 0 || n.Every < 0 || n.Temporary { // it would not hear of a copy, or none is due
			c.backlog = nil
		} else {
			c.backlog = c.backlog.note(m.LastChange(), max(c.revision, c.mark.covers()), time.Now(), c.each)
		}
		n.noteCopies(c)
	}
}

// updateRole reads the mark and the role from the node's own member, and claims the role or gives it up. If a claim
// gets no answer, it returns claim all the same: without a majority, or in a full database, copies matter most.
func (n *Backup) updateRole(ctx context.Context, c *copier, able bool) copierAction {
	ctx, cancel := context.WithTimeout(ctx, othersWait)
	defer cancel()
	r, err := c.member.Client().Get(ctx, copiedKey, clientv3.WithRange(copierKey+"\x00"), clientv3.WithSerializable())
	if err != nil {
		return resign // so that it is read again
	}
	named, rev := "", int64(0)
	c.mark = mark{}
	for _, kv := range r.Kvs {
		switch string(kv.Key) {
		case copierKey:
			named, rev = string(kv.Value), kv.ModRevision
		case copiedKey:
			c.mark = markOf(kv)
		}
	}
	now := time.Now()
	c.backlog = c.backlog.note(0, c.mark.covers(), now, c.each)
	if rev != c.role.revision {
		c.role = observation{rev, now}
	}
	status := n.Status()
	role, op := actionOf(status.ID, named, able, c.idle(now), status.Members), clientv3.OpDelete(copierKey)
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
	if s.Name == "" || s.Name == c.copied || (!isCopier && !savedHere && c.err == nil) {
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
	limited, cancel := context.WithTimeoutCause(ctx, max(copyLimit, c.each), errors.New("the copy timed out"))
	defer cancel()
	job := Job{Cluster: c.member.Status().ClusterID, Node: n.ID(), DataDir: n.Dir.Path, Log: n.Log}
	err = n.Copy(job.With(limited), s)
	c.sameDisk = nil
	if job.used != nil && job.used.sharesDisk(ctx, n.Dir.Path) {
		c.sameDisk = job.used
	}
	switch {
	case ctx.Err() != nil:
		return
	case err != nil:
		c.err = errors.Join(context.Cause(limited), err)
		n.Log.Warn("copy a snapshot", "snapshot", s.Name, "err", c.err)
	default:
		c.copied = s.Name
		c.revision = s.Revision
		c.err = nil
		c.owed = time.Time{}
		n.Events.Add(events.Event{Type: "snapshot_copied", Name: s.Path, Text: "a snapshot was copied: " + s.Path})
	}
	c.tried = s.Name
	c.at = time.Now()
	c.saves = saves
	n.noteCopies(*c)
}

func (n *Backup) noteCopies(c copier) { n.copies.Store(&c) }

// problems takes the time, so that it also tells of a copy that hangs.
func (c *copier) problems(now time.Time) (all []problem.Problem) {
	if c == nil {
		return nil
	}
	why := "the copy is still in progress, or hangs"
	if c.err != nil {
		why = c.err.Error()
		all = append(all, problem.Problem{Code: "snapshot-copy-failed", What: "this node could not copy its newest snapshot", Why: why,
			Do: "correct the target of snapshots.copy; the node retries within five minutes, or at once after: peer snapshot save"})
	}
	if old := now.Sub(c.owed); !c.owed.IsZero() && old > snapshotOld*c.each {
		all = append(all, problem.Problem{Code: "snapshot-copy-old", What: fmt.Sprintf("this node has copied none of its snapshots of the last %v", rounded(old)), Why: why,
			Do: "check that the target of snapshots.copy can be reached, and has free space"})
	} else if old := c.backlog.age(now); old > snapshotOld*c.interval() {
		if c.err == nil && c.owed.IsZero() {
			why = "no member has reported a copy, and this node has no newer snapshot"
		}
		all = append(all, problem.Problem{Code: "snapshot-copy-old", What: fmt.Sprintf("no snapshot copy has the writes of the last %v", rounded(old)), Why: why,
			Do: "check for snapshot problems on each machine: peer status; to take one and copy it now: peer snapshot save"})
	}
	if c.sameDisk != nil {
		all = append(all, problem.Problem{Code: "snapshot-same-disk", What: "the snapshot copies are on the same disk as the data, and would be lost with it",
			Why: c.sameDisk.path + " is on that disk; a disk that belongs there may not be mounted", Do: "mount that disk, and the node copies its newest snapshot again; or set snapshots.copy to another disk or machine"})
	}
	return all
}
