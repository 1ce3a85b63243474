package overload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quorate/quorate/cluster-test/rig"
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
	Addrs       []string // of gossip
	Dir, Secret string
	StockSocket string // if set, the child starts no node, and uses that stock member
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
			s.Flood = o.Flood.run(ctx, c.newPut())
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

// newPut returns a call that writes 256 bytes to one of 500 keys.
func (c *child) newPut() call {
	value := strings.Repeat("x", 256)
	keys := make([]string, 500)
	for i := range keys {
		keys[i] = fmt.Sprint("/flood/", i)
	}
	return func(ctx context.Context, n int64) error {
		_, err := c.etcd.Put(ctx, keys[n%int64(len(keys))], value)
		return err
	}
}

func (c *child) start(ctx context.Context, s start) error {
	c.name = fmt.Sprint("n", s.Self+1)
	if s.StockSocket != "" {
		return c.dialStock(ctx, s.StockSocket)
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

func (c *child) dialStock(ctx context.Context, socket string) (err error) {
	c.etcd, err = rig.DialStock(ctx, socket)
	c.leads = func() bool { return rig.IsLeader(ctx, c.etcd) }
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
		s, err := concurrency.NewSession(c.etcd, concurrency.WithTTL(int(recipes.DefaultTTL/time.Second)))
		if err != nil {
			continue
		}
		if concurrency.NewMutex(s, "/"+name).Lock(s.Ctx()) == nil {
			c.holdUntil(s.Done())
		}
		s.Orphan()
	}
}
