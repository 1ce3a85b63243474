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
	"github.com/quorate/quorate/internal/problem/field"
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

// The valid ranges of the port's limits. Package zookeeper has the same.
const (
	minZooKeeperRequest = 1<<20 - 1
	maxZooKeeperRequest = 16 << 20
	minZooKeeperSession = 4 * time.Second
	maxZooKeeperSession = time.Hour

	zooKeeperTreeShare = 8 // the tree may take an eighth of the quota
)

func (cfg Config) checkZooKeeper() error {
	prefix := field.Apps + " has " + cfg.Name + " with "
	request := cfg.ZooKeeperMaxRequest
	session := cfg.ZooKeeperMaxSession
	switch {
	case cfg.ZooKeeper == 0 && (request != 0 || session != 0):
		return env.RefuseConfig(prefix+"a limit for ZooKeeper's clients, and no port for them",
			"the limit applies only to that port", "set zookeeper to a port, such as 2181, or remove the limit")
	case request != 0 && (request < minZooKeeperRequest || request > maxZooKeeperRequest):
		return env.RefuseConfig(fmt.Sprintf("%sZooKeeper requests of up to %d bytes", prefix, request),
			"that limit must be between 1 and 16 MiB", "set zookeeper_max_request to a size such as 4MiB")
	case request > cfg.quota()/zooKeeperTreeShare:
		return env.RefuseConfig(fmt.Sprintf("%sZooKeeper requests of up to %d bytes, and a quota of %d bytes", prefix, request, cfg.quota()),
			"the whole tree may take an eighth of the quota",
			fmt.Sprintf("set quota to at least %dMiB, or lower zookeeper_max_request", (zooKeeperTreeShare*request-1)>>20+1))
	case session != 0 && (session < minZooKeeperSession || session > maxZooKeeperSession):
		return env.RefuseConfig(fmt.Sprintf("%sZooKeeper sessions of up to %v", prefix, session),
			"that limit must be between 4 s and an hour", "set zookeeper_max_session to a time such as 3m")
	}
	return nil
}

// startZooKeeper starts the program's ZooKeeper server on the application's port, which reconcile opens.
func (a *app) startZooKeeper() error {
	cfg, err := a.portConfig(a.ZooKeeper)
	if err != nil {
		return err
	}
	cfg.Raw = true
	port := appport.New(cfg)
	a.portByNumber[a.ZooKeeper] = port
	o := ZooKeeperOptions{
		App:    a.Name,
		Node:   a.mgr.Config().Name,
		Quota:  a.quota(),
		Log:    a.mgr.Log.With("app", a.Name),
		Report: func(all []problem.Problem) { a.zkProblems.Store(&all) },
	}
	ctx := bounds.WithZooKeeper(a.mgr.ctx, bounds.ZooKeeper{MaxRequest: a.ZooKeeperMaxRequest, MaxSession: a.ZooKeeperMaxSession})
	a.mgr.work.Go(func() {
		if err := a.mgr.ZooKeeper(ctx, a.namespace.Client(), port.All, o); a.mgr.ctx.Err() == nil {
			o.Log.Error("the ZooKeeper server exited", "err", err)
		}
	})
	return nil
}
