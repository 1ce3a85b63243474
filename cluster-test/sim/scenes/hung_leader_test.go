//go:build linux && amd64

package scenes

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/quorate/quorate/node"
)

// A leader whose disk hangs never learns that it was replaced. Proxy nodes ask only the leader, and must not believe it.
func proxyNodesLeaveHungLeader(s *site) {
	s.three(node.Config{})
	voters := slices.Clone(s.machines)
	for i := byte(4); i <= 6; i++ { // a learner, a proxy node and a client
		name := fmt.Sprint("n", i)
		m := &machine{Machine: s.Add(name, netip.AddrFrom4([4]byte{10, 0, s.net, i}), s.dir+"/"+name), cfg: voters[0].cfg}
		m.cfg.Name, m.cfg.DataDir, m.cfg.Socket, m.cfg.Client = name, m.Disk.Dir+"/data", m.Dir+"/peer.sock", i == 6
		m.cfg.Logger = slog.New(slog.NewTextHandler(s.Log(name), &slog.HandlerOptions{Level: slog.LevelWarn}))
		s.machines = append(s.machines, m)
		s.start(m)
		time.Sleep(10 * time.Second)
	}
	statusOf := func(m *machine) (status node.Status) {
		s.on(m, func(context.Context) error { status = m.Status(); return nil })
		return status
	}
	former := statusOf(voters[0]).Leader
	hung := voters[slices.IndexFunc(voters, func(m *machine) bool { return statusOf(m).ID == former })]
	hung.Disk.SyncTime += time.Hour
	s.on(hung, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		hung.Etcd().Put(ctx, "k", "v") // it hangs in the sync
		return nil
	})
	time.Sleep(40 * time.Second)
	for _, m := range s.machines[4:] {
		status := statusOf(m)
		s.want(status.Leader != former && status.Leader != "", "%s takes %q for the leader, and %s has hung", m.cfg.Name, status.Leader, former)
	}
	stalled := func(p node.SiteProblem) bool { return p.Problem.Code == "voter-stalled" }
	problems := statusOf(s.machines[4]).SiteProblems()
	s.want(slices.ContainsFunc(problems, stalled), "the proxy node shows %v", problems)
	hung.Disk.SyncTime -= time.Hour
}
