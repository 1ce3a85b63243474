//go:build linux && amd64

package scenes

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes/schedule"
)

// The runs of a schedule make no snapshot due, and a put does. A put that is three seconds old at a power cut is shown
// by a member that starts alone.
func quietSiteSparesItsFlash(s *site) {
	s.three(node.Config{Snapshots: node.Snapshots{Every: 10 * time.Second}})
	m := s.first(false)
	put := func(value string) {
		s.on(m, func(ctx context.Context) error { _, err := m.Etcd().Put(ctx, "k", value); return err })
	}
	snapshots := func() []string {
		files, _ := filepath.Glob(m.cfg.DataDir + "/snapshots/*.db")
		return files
	}
	runs := 0
	jobs, endJobs := context.WithCancel(context.Background())
	m.proc.Go(func() { // the count of runs shows a failure
		_ = schedule.Run(jobs, m.Node, "tidy", schedule.Every(5*time.Second), func(context.Context, *schedule.Job) error { runs++; return nil })
	})
	time.Sleep(30 * time.Second)
	before := snapshots()
	time.Sleep(40 * time.Second)
	s.want(runs >= 10 && slices.Equal(snapshots(), before), "after %d runs the snapshots %q became %q", runs, before, snapshots())
	endJobs()

	put("old")
	s.within(30*time.Second, "a put makes a snapshot due", func() bool { return !slices.Equal(snapshots(), before) })
	put("new")
	time.Sleep(3 * time.Second)
	for _, each := range s.machines {
		each.PowerCut()
	}
	s.start(m)
	s.on(m, func(ctx context.Context) error {
		r, err := m.Etcd().Get(ctx, "k", clientv3.WithSerializable())
		s.want(err == nil && len(r.Kvs) == 1 && string(r.Kvs[0].Value) == "new", "alone it reads %v: %v", r, err)
		return nil
	})
}
