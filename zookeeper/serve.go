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

// A Problem says what is wrong, why, and what to do. It is the same type as node.Problem.
type Problem = problem.Problem

// Options tell [Serve] about its surroundings. A node fills them in. The type has no name of its own, so
// package node can declare it too, and need not link this package.
type Options = struct {
	// App is the application's name, for messages.
	App string

	// Node tells this server from the others of the application, and stays the same across restarts.
	Node string

	// Quota is the application's quota in bytes. The tree may take an eighth of it. If zero, 64 MiB.
	Quota int64

	// Log gets the reasons that the protocol cannot tell a client. If nil, nothing is logged.
	Log *slog.Logger

	// Report is called with all present problems whenever they change. It must not block. If nil,
	// problems are logged.
	Report func([]Problem)
}

const (
	defaultQuota = 64 << 20

	loadWait    = 2 * time.Second  // for so long, new connections wait for a tree that is being loaded
	brokenPause = 10 * time.Second // between two tries to load data that cannot be used
)

// Serve answers ZooKeeper's clients on l, with a tree that is stored through client. It admits all who
// connect, so l must do any checks. All servers on the same keys have the same tree and the same sessions.
//
// Serve outlasts every failure of the store. It returns nil when ctx has ended, or else the error with which
// l has failed. It has then closed l and all connections. Sessions stay, so their clients can move to
// another server.
//
// A program that wraps Serve must pass on the node's context, or one made from it. That context carries the
// application's ZooKeeperMaxRequest and ZooKeeperMaxSession.
func Serve(ctx context.Context, client *clientv3.Client, l net.Listener, o Options) error {
	return newPort(client, o, bounds.ZooKeeperOf(ctx)).serve(ctx, l)
}

func (p *port) serve(ctx context.Context, l net.Listener) error {
	life, end := context.WithCancel(ctx)
	defer end()
	arrivals := make(chan net.Conn)
	var work sync.WaitGroup
	work.Go(func() {
		p.run(life, arrivals)
		l.Close()
	})
	for {
		sock, err := l.Accept()
		if err != nil {
			end()
			work.Wait()
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		work.Go(func() {
			select {
			case arrivals <- sock:
			case <-time.After(p.maxWait()): // the client tries another node
				sock.Close()
			case <-life.Done():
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
	shown       []Problem        // what Report was told last

	closedAt atomic.Pointer[time.Time] // since when no server takes connections; nil while one does

	saidMu sync.Mutex
	said   map[string]time.Time // when each warning was last logged
}

func newPort(client *clientv3.Client, o Options, l bounds.ZooKeeper) *port {
	o.Quota = cmp.Or(o.Quota, defaultQuota)
	l.MaxRequest = min(cmp.Or(max(l.MaxRequest, 0), usualRequest), mostRequest)
	l.MaxSession = min(max(cmp.Or(l.MaxSession, usualTimeout), leastTimeout), mostTimeout)
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	p := &port{Options: o, ZooKeeper: l, client: client, wallClock: time.Now, said: map[string]time.Time{}}
	if client != nil && client.ActiveConnection() != nil {
		p.leaseClient = pb.NewLeaseClient(client.ActiveConnection())
	}
	p.closedAt.Store(new(time.Now()))
	return p
}

// maxWait returns how long a new connection may wait for a server. A load that takes long has probably no majority.
func (p *port) maxWait() time.Duration {
	if closed := p.closedAt.Load(); closed != nil {
		return time.Until(closed.Add(loadWait))
	}
	return loadWait
}

// run starts one server after the other, until ctx ends. Whatever goes wrong with a server's tree, the cure
// is the same: close its connections, and load the tree again.
func (p *port) run(ctx context.Context, arrivals <-chan net.Conn) {
	for try := 0; ctx.Err() == nil; try++ {
		s := newServer(ctx, p)
		s.guard(func() {
			if err := s.start(); err != nil {
				s.fail(err)
				return
			}
			try = 0
			p.closedAt.Store(nil)
			s.serve(arrivals)
			p.closedAt.Store(new(time.Now()))
		})
		s.work.Wait()
		var broken *brokenError
		switch cause := context.Cause(s.life); {
		case ctx.Err() != nil:
		case errors.As(cause, &broken):
			p.show([]Problem{broken.problem(p.App)})
			wait.Sleep(ctx, brokenPause)
		default:
			if try == 0 {
				p.Log.Info("the ZooKeeper port is reloading its tree", "why", cause)
			}
			wait.Backoff(ctx, try)
		}
	}
}
