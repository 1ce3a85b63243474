package apps

import (
	"context"
	"log/slog"
	"net"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/appport"
)

// ZooKeeperOptions is node.ZooKeeperOptions.
type ZooKeeperOptions = struct {
	App, Node string
	Quota     int64
	Log       *slog.Logger
	Report    func([]problem.Problem)
}

// ServeZooKeeper is the type of node.Config.ZooKeeper.
type ServeZooKeeper = func(context.Context, *clientv3.Client, net.Listener, ZooKeeperOptions) error

// startZooKeeper hands the application's port for ZooKeeper to the program's server; the method keep opens the port.
func (s *app) startZooKeeper() error {
	cfg, err := s.admission(s.ZooKeeper)
	if err != nil {
		return err
	}
	cfg.Unsorted = true
	port := appport.New(cfg)
	s.open[s.ZooKeeper] = port
	o := ZooKeeperOptions{App: s.Name, Node: s.n.Config().Name, Quota: s.quota(), Log: s.n.Log.With("app", s.Name), Report: func(all []problem.Problem) { s.reported.Store(&all) }}
	s.n.work.Go(func() {
		if err := s.n.ZooKeeper(s.n.serving, s.world.Client(), port.All, o); s.n.serving.Err() == nil {
			o.Log.Error("the server for ZooKeeper has ended", "err", err)
		}
	})
	return nil
}
