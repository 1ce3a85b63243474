package apps

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/appport"
	"github.com/quorate/quorate/node/internal/env"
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

// The bounds of the keys that raise the limits of that port. Package zookeeper has the same.
const (
	leastZooKeeperRequest = 1<<20 - 1
	mostZooKeeperRequest  = 16 << 20
	leastZooKeeperSession = 4 * time.Second
	mostZooKeeperSession  = time.Hour

	zooKeeperTreeShare = 8 // the tree may take an eighth of the quota
)

func (a Config) checkZooKeeper() error {
	has := "Apps has " + a.Name + " with "
	request := a.ZooKeeperMaxRequest
	session := a.ZooKeeperMaxSession
	switch {
	case a.ZooKeeper == 0 && (request != 0 || session != 0):
		return env.RefuseConfig(has+"a limit for ZooKeeper's clients, and no port for them", "the limit applies only to that port", "set zookeeper to a port, such as 2181, or remove the limit")
	case request != 0 && (request < leastZooKeeperRequest || request > mostZooKeeperRequest):
		return env.RefuseConfig(fmt.Sprintf("%sZooKeeper requests of up to %d bytes", has, request), "that limit must be between 1 and 16 MiB", "set zookeeper_max_request to a size such as 4MiB")
	case request > a.quota()/zooKeeperTreeShare:
		return env.RefuseConfig(fmt.Sprintf("%sZooKeeper requests of up to %d bytes, and a quota of %d bytes", has, request, a.quota()), "the whole tree may take an eighth of the quota",
			fmt.Sprintf("set quota to at least %dMiB, or lower zookeeper_max_request", (zooKeeperTreeShare*request-1)>>20+1))
	case session != 0 && (session < leastZooKeeperSession || session > mostZooKeeperSession):
		return env.RefuseConfig(fmt.Sprintf("%sZooKeeper sessions of up to %v", has, session), "that limit must be between 4 s and an hour", "set zookeeper_max_session to a time such as 3m")
	}
	return nil
}

// startZooKeeper hands the application's port for ZooKeeper to the program's server; the method keep opens the port.
func (s *app) startZooKeeper() error {
	cfg, err := s.admission(s.ZooKeeper)
	if err != nil {
		return err
	}
	cfg.Raw = true
	port := appport.New(cfg)
	s.open[s.ZooKeeper] = port
	o := ZooKeeperOptions{App: s.Name, Node: s.n.Config().Name, Quota: s.quota(), Log: s.n.Log.With("app", s.Name), Report: func(all []problem.Problem) { s.reported.Store(&all) }}
	ctx := bounds.WithZooKeeper(s.n.serving, bounds.ZooKeeper{MaxRequest: s.ZooKeeperMaxRequest, MaxSession: s.ZooKeeperMaxSession})
	s.n.work.Go(func() {
		if err := s.n.ZooKeeper(ctx, s.namespace.Client(), port.All, o); s.n.serving.Err() == nil {
			o.Log.Error("the ZooKeeper server exited", "err", err)
		}
	})
	return nil
}
