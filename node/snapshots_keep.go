package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node/internal/datadir"
)

const (
	snapshotLook  = 5 * time.Second // the pause between two checks whether a snapshot is due, or space is short
	snapshotFirst = time.Minute     // the delay after a start; without it, frequent restarts would make many snapshots
	snapshotAgain = 10 * time.Minute
	snapshotOld   = 3 // this many intervals without a snapshot are reported as a separate problem
)

// keep takes snapshots as they become due, until ctx ends.
func (s *snapshots) keep(ctx context.Context) {
	if s.n.temporary || s.every < 0 {
		return
	}
	t := time.NewTicker(min(snapshotLook, max(datadir.SnapshotEach(s.every, 0), 50*time.Millisecond)))
	defer t.Stop()
	began, tried := time.Now(), time.Time{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		m, _ := s.n.runner.current()
		if m == nil {
			continue
		}
		status := m.Status()
		if status.FreeBytes >= 0 && status.FreeBytes < 2*minFreeBytes {
			s.makeRoom(0)
		}
		files, err := s.files()
		each := datadir.SnapshotEach(s.every, status.DBInUse)
		moved, age := datadir.SnapshotAge(files, m.Revision(), time.Now(), each)
		if err == nil && (!moved || age < 1) {
			s.tell(nil, 0)
			continue
		}
		if time.Since(began) < min(snapshotFirst, each) || time.Since(tried) < min(snapshotAgain, each) {
			continue
		}
		tried = time.Now()
		if err == nil {
			_, err = s.take(ctx, false)
		}
		if err != nil && ctx.Err() == nil && !errors.Is(err, embed.ErrStopped) {
			s.n.log.Warn("take a snapshot", "err", err)
			old := time.Duration(0)
			if age > snapshotOld && len(files) > 0 {
				old = time.Since(files[0].At)
			}
			s.tell(err, old)
		}
	}
}

// tell records the snapshot problems for Status: why the last snapshot failed, and the age of the
// newest snapshot if it is too old.
func (s *snapshots) tell(err error, old time.Duration) {
	var ps []Problem
	if err != nil {
		p := Problem{Code: "snapshot-failed", What: "this node could not take a snapshot of its data", Why: err.Error(), Do: "check that the disk of " + s.dir.Snapshots() + " works and has room: df -h, dmesg; the node retries automatically"}
		var e *Error
		if errors.As(err, &e) {
			p.Why, p.Do = e.What+": "+e.Why, e.Do
		}
		ps = append(ps, p)
		if old != 0 {
			ps = append(ps, Problem{Code: "snapshot-old", What: fmt.Sprintf("the newest snapshot of this node is %v old", old.Round(time.Hour)), Why: p.Why, Do: p.Do})
		}
	}
	s.problems.Store(&ps)
}

func (s *snapshots) told() []Problem {
	if ps := s.problems.Load(); ps != nil {
		return *ps
	}
	return nil
}
