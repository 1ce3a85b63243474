package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/replace"
)

const (
	snapshotLook  = 5 * time.Second // the pause between two checks whether a snapshot is due, or space is short
	snapshotFirst = time.Minute     // the delay after a start; without it, frequent restarts would make many snapshots
	snapshotAgain = 10 * time.Minute
	snapshotOld   = 3 // this many intervals without a snapshot are reported as a separate problem
)

// look returns the pause between two checks.
func (n *Backup) look() time.Duration {
	return min(snapshotLook, max(datadir.SnapshotEach(max(n.Every, 0), 0), 50*time.Millisecond))
}

// Keep takes snapshots as they become due, until ctx ends.
func (n *Backup) Keep(ctx context.Context) {
	if n.Temporary || n.Every < 0 {
		return
	}
	t := time.NewTicker(n.look())
	defer t.Stop()
	began, next := time.Now(), time.Time{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		m := n.Member()
		if m == nil {
			continue
		}
		status := m.Status()
		if status.FreeBytes >= 0 && status.FreeBytes < 2*diagnosis.MinFreeBytes {
			n.Dir.MakeRoom(2*diagnosis.MinFreeBytes, n.Log)
		}
		files, err := n.listFiles()
		if len(files) > 0 && files[0].Revision > m.Revision() && n.setForeignAside(ctx, m) { // a person has copied it here
			continue
		}
		each := datadir.SnapshotEach(n.Every, status.DBInUse)
		moved, age := datadir.SnapshotAge(files, m.LastChange(), time.Now(), each)
		if err == nil && (!moved || age < 1) {
			n.noteFailure(nil, 0)
			continue
		}
		tried := time.Now()
		if tried.Sub(began) < min(snapshotFirst, each) || tried.Before(next) {
			continue
		}
		if err == nil {
			_, err = n.take(ctx, false)
		}
		next = tried.Add(pauseAfter(err, time.Since(tried), each))
		if err != nil && ctx.Err() == nil && !errors.Is(err, embed.ErrStopped) {
			if was := n.problems.Load(); was == nil || len(*was) == 0 {
				n.Log.Warn("take a snapshot", "err", err)
			}
			old := time.Duration(0)
			if age > snapshotOld && len(files) > 0 {
				old = time.Since(files[0].At)
			}
			n.noteFailure(err, old)
		}
	}
}

// pauseAfter returns the least time from the beginning of one try to the next. A try that fails quickly is
// repeated at the next check, so that its problem ends with its cause. Failing tries never take more than a
// twentieth of the time, so that they do not load a bad disk.
func pauseAfter(err error, took, each time.Duration) time.Duration {
	if err != nil {
		return min(20*took, each)
	}
	return min(snapshotAgain, each)
}

// setForeignAside moves the snapshots away that are not of the member's data, and reports whether it has
// moved any. They would stop all new snapshots.
func (n *Backup) setForeignAside(ctx context.Context, m *embed.Member) bool {
	if files, _ := n.listFiles(); len(files) == 0 || files[0].Revision <= m.Revision() {
		return false
	}
	end, err := n.UseData(ctx)
	if err != nil {
		return false
	}
	defer end()
	files, _ := n.listFiles()
	if !n.CaughtUp(m) { // until then its revision says nothing
		return false
	}
	foreign := datadir.Foreign(files, m.Revision())
	if err := n.Dir.SetSnapshotsAside(foreign); err != nil {
		n.noteFailure(replace.DirFailed(n.Dir, err), 0)
	} else if len(foreign) > 0 {
		n.Log.Info("snapshots of the previous data were retained separately", "count", len(foreign), "dir", n.Dir.FormerSnapshot(""))
	}
	return len(foreign) > 0
}

// noteFailure records the snapshot problems for Status: why the last snapshot failed, and the age of the
// newest snapshot if it is too old.
func (n *Backup) noteFailure(err error, old time.Duration) {
	var ps []problem.Problem
	if err != nil {
		p := problem.Problem{Code: "snapshot-failed", What: "this node could not take a snapshot of its data", Why: err.Error(), Do: "check that the disk of " + n.Dir.Snapshots() + " works and has free space: df -h, dmesg; the node retries automatically"}
		var e *problem.Error
		if errors.As(err, &e) {
			p.Why, p.Do = e.What+": "+e.Why, e.Do
		}
		ps = append(ps, p)
		if old != 0 {
			ps = append(ps, problem.Problem{Code: "snapshot-old", What: fmt.Sprintf("the newest snapshot of this node is %v old", rounded(old)), Why: p.Why, Do: p.Do})
		}
	}
	n.problems.Store(&ps)
}

// rounded returns an age for people.
func rounded(age time.Duration) time.Duration {
	if age >= 2*time.Hour {
		return age.Round(time.Hour)
	}
	return age.Round(time.Second)
}

// Problems returns what is wrong with the snapshots, their copies and the kept data.
func (n *Backup) Problems() (all []problem.Problem) {
	if ps := n.problems.Load(); ps != nil {
		all = append(all, *ps...)
	}
	if p := n.unshared.Load(); p != nil {
		all = append(all, *p)
	}
	return append(all, n.copies.Load().problems(time.Now())...)
}
