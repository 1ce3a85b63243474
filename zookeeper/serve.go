package zookeeper

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
)

// A Problem describes what is wrong, why, and what to do. It is the same type as node.Problem.
type Problem = problem.Problem

// Options configure [Serve]. A node fills them in. The struct type is unnamed, so package node can declare it too, and
// need not link this package.
type Options = struct {
	// App is the application's name, for messages.
	App string

	// Node identifies this server among those of the application, and is stable across restarts.
	Node string

	// Quota is the application's quota in bytes. The tree may take an eighth of it. If zero, 64 MiB.
	Quota int64

	// Log gets the reasons that the protocol cannot convey to a client. If nil, nothing is logged.
	Log *slog.Logger

	// Report is called with all current problems whenever they change. It must not block. If nil, problems are logged.
	Report func([]Problem)
}

const (
	defaultQuota = 64 << 20

	maxLoadWait = 2 * time.Second  // for so long, new connections wait for a tree that is being loaded
	reloadDelay = 10 * time.Second // between two tries to load data that cannot be used
)

// Serve answers ZooKeeper's clients on l, with a tree that is stored through client. It admits all who
// connect, so l must do any checks. All servers on the same keys have the same tree and the same sessions.
//
// Serve outlasts every failure of the store. It returns nil when ctx is done, or else the error with which l has
// failed. It has then closed l and all connections. Sessions stay, so their clients can move to another server.
//
// A program that wraps Serve must pass on the node's context, or one made from it. That context carries the
// application's ZooKeeperMaxRequest and ZooKeeperMaxSession.
func Serve(ctx context.Context, client *clientv3.Client, l net.Listener, o Options) error {
	return newPort(client, o, bounds.ZooKeeperOf(ctx)).serve(ctx, l)
}

func (p *port) serve(ctx context.Context, l net.Listener) error {
	runCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	accepted := make(chan net.Conn)
	var wg sync.WaitGroup
	wg.Go(func() {
		p.run(runCtx, accepted)
		l.Close()
	})
	for {
		sock, err := l.Accept()
		if err != nil {
			cancel()
			wg.Wait()
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		wg.Go(func() {
			select {
			case accepted <- sock:
			case <-time.After(p.maxWait()): // the client tries another node
				sock.Close()
			case <-runCtx.Done():
				sock.Close()
			}
		})
	}
}

// A port holds the state that outlasts a server.
type port struct {
	Options
	bounds.ZooKeeper
	client      *clientv3.Client
	leaseClient pb.LeaseClient   // of the client's connection; nil if it has none
	wallClock   func() time.Time // tests replace it
	reported    []Problem        // the last argument of Report

	closedAt atomic.Pointer[time.Time] // since when no server takes connections; nil while one does

	warnMu   sync.Mutex
	warnedAt map[string]time.Time // by message
}

func newPort(client *clientv3.Client, o Options, l bounds.ZooKeeper) *port {
	o.Quota = cmp.Or(o.Quota, defaultQuota)
	l.MaxRequest = min(cmp.Or(max(l.MaxRequest, 0), defaultMaxRequest), maxRequestLimit)
	l.MaxSession = min(max(cmp.Or(l.MaxSession, defaultMaxSession), minSessionTimeout), maxSessionLimit)
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	p := &port{Options: o, ZooKeeper: l, client: client, wallClock: time.Now, warnedAt: map[string]time.Time{}}
	if client != nil && client.ActiveConnection() != nil {
		p.leaseClient = pb.NewLeaseClient(client.ActiveConnection())
	}
	p.closedAt.Store(new(time.Now()))
	return p
}

// maxWait returns how long a new connection may wait for a server. A load that takes long has probably no majority.
func (p *port) maxWait() time.Duration {
	if closed := p.closedAt.Load(); closed != nil {
		return time.Until(closed.Add(maxLoadWait))
	}
	return maxLoadWait
}

// run starts one server after the other, until ctx is done. Recovery from any failure of a server is the same: close
// its connections, and reload the tree.
func (p *port) run(ctx context.Context, accepted <-chan net.Conn) {
	for try := 0; ctx.Err() == nil; try++ {
		s := newServer(ctx, p)
		s.withRecover(func() {
			if err := s.start(); err != nil {
				s.fail(err)
				return
			}
			try = 0
			p.closedAt.Store(nil)
			s.serve(accepted)
			p.closedAt.Store(new(time.Now()))
		})
		s.wg.Wait()
		var broken *unusableDataError
		switch cause := context.Cause(s.ctx); {
		case ctx.Err() != nil:
		case errors.As(cause, &broken):
			p.reportProblems([]Problem{broken.problem(p.App)})
			wait.Sleep(ctx, reloadDelay)
		default:
			if try == 0 {
				p.Log.Info("the ZooKeeper port is reloading its tree", "why", cause)
			}
			wait.Backoff(ctx, try)
		}
	}
}
