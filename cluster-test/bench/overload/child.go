package overload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	etcd "go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// ChildArg makes this program one machine of the bench: a member, and the programs that use it.
const ChildArg = "overload-child"

// An order is one line of a child's standard input. Exactly one field is set, or none to ask for its state.
type order struct {
	Start   *start
	Holders int
	Flood   *flood
	Write   bool // one small write, which waits for all that is in the log
}

type start struct {
	Self        int
	Addrs       []string // of gossip; of raft for stock members
	Dir, Secret string
	Stock       bool
}

// A state answers each order.
type state struct {
	Error      string
	Leads      bool
	Held, Lost int64 // locks of the holders: now, and so far
	Flood      tally
}

type child struct {
	name       string
	etcd       *clientv3.Client
	recipes    *recipes.Client // nil beside a stock member
	leads      func() bool
	held, lost atomic.Int64
}

// Child carries out orders until stdin ends. It is killed, so it closes nothing.
func Child(stdin io.Reader) error {
	var c child
	ctx := context.Background()
	for in, out := json.NewDecoder(stdin), json.NewEncoder(os.Stdout); ; {
		var o order
		err := in.Decode(&o)
		if errors.Is(err, io.EOF) {
			return nil
		}
		var s state
		switch {
		case err != nil:
			return err
		case o.Start != nil:
			if err := c.start(ctx, *o.Start); err != nil {
				return err
			}
		case o.Holders > 0:
			c.startHolders(ctx, o.Holders)
		case o.Flood != nil:
			if s.Flood, err = o.Flood.profiled(ctx, c.call(o.Flood.Kind)); err != nil {
				return err
			}
		case o.Write:
			try, cancel := context.WithTimeout(ctx, deadline/2)
			_, err = c.etcd.Put(try, "/calm", "")
			cancel()
		}
		if err != nil {
			s.Error = err.Error()
		}
		s.Leads, s.Held, s.Lost = c.leads(), c.held.Load(), c.lost.Load()
		if err := out.Encode(s); err != nil {
			return err
		}
	}
}

func (c *child) call(kind int) call {
	if c.recipes == nil {
		return kinds[kind].stock(c.etcd)
	}
	return kinds[kind].ours(c.recipes)
}

func (c *child) start(ctx context.Context, s start) error {
	if c.name = fmt.Sprint("n", s.Self+1); s.Stock {
		return c.startStock(s)
	}
	port := int(netip.MustParseAddrPort(s.Addrs[s.Self]).Port())
	n, err := node.Start(ctx, node.Config{
		Name: c.name, Cluster: "bench", Join: s.Addrs, Secret: node.SecretText(s.Secret), BasePort: port, DataDir: s.Dir,
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		return err
	}
	c.etcd, c.recipes = n.Etcd(), n.Recipes()
	c.leads = func() bool { s := n.Status(); return s.Leader == s.ID }
	return n.Ready(ctx)
}

// startStock starts etcd with its defaults and without TLS. Its programs use a Unix socket, since the
// watches of etcd's client in process can hang.
func (c *child) startStock(s start) error {
	var all []string
	for i, at := range s.Addrs {
		all = append(all, fmt.Sprintf("n%d=http://%s", i+1, at))
	}
	peer, socket := []url.URL{{Scheme: "http", Host: s.Addrs[s.Self]}}, []url.URL{{Scheme: "unix", Path: filepath.Clean(s.Dir) + ".sock"}}
	cfg := etcd.NewConfig()
	cfg.Name, cfg.Dir, cfg.InitialCluster, cfg.LogLevel = c.name, s.Dir, strings.Join(all, ","), "error"
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls, cfg.ListenClientUrls, cfg.AdvertiseClientUrls = peer, peer, socket, socket
	e, err := etcd.StartEtcd(cfg)
	if err != nil {
		return err
	}
	<-e.Server.ReadyNotify()
	c.leads = func() bool { return e.Server.Leader() == e.Server.MemberID() }
	c.etcd, err = clientv3.New(clientv3.Config{Endpoints: []string{socket[0].String()}, Logger: zap.NewNop()})
	return err
}

// startHolders starts programs, each with a session and a lock of its own. One that loses the lock takes
// it again. Their starts are spread over the time between two renewals.
func (c *child) startHolders(ctx context.Context, n int) {
	hold := c.holdOurs
	if c.recipes == nil {
		hold = c.holdStock
	}
	for i := range n {
		go func() { // as long as the process runs
			wait.Sleep(ctx, recipes.DefaultTTL/3*time.Duration(i)/time.Duration(max(n, 50)))
			hold(ctx, fmt.Sprint("own-", c.name, "-", i))
		}()
	}
}

func (c *child) holdUntil(lost <-chan struct{}) {
	c.held.Add(1)
	<-lost
	c.held.Add(-1)
	c.lost.Add(1)
}

const holderPause = 100 * time.Millisecond

func (c *child) holdOurs(ctx context.Context, name string) {
	own, err := recipes.New(c.etcd)
	for err == nil && wait.Sleep(ctx, holderPause) {
		own.Mutex(name).Do(ctx, func(ctx context.Context, _ *recipes.Held) error { c.holdUntil(ctx.Done()); return nil })
	}
}

func (c *child) holdStock(ctx context.Context, name string) {
	for wait.Sleep(ctx, holderPause) {
		s, err := stockSession(ctx, c.etcd)
		if err != nil {
			continue
		}
		if concurrency.NewMutex(s, "/"+name).Lock(s.Ctx()) == nil {
			c.holdUntil(s.Done())
		}
		s.Orphan()
	}
}
