package rig

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/wire"
	"github.com/quorate/quorate/node"
)

// A Condition befalls some nodes of a watched cluster for long enough that they must notice it. Unlike
// a [Fault] it may leave no majority. It needs what [Equipped] asks for, and [SlowDisk] needs Plan.SlowSyncs.
type Condition struct {
	Name       string
	cause      string // of the judge
	begin, end func(*Node) error
}

// The conditions.
var (
	PowerCut     = Condition{"power cut", judge.NoMajority, (*Node).unplug, func(n *Node) error { return errors.Join(n.heal(), n.start()) }}
	Mute         = Condition{"cut outwards", judge.NoMajority, func(n *Node) error { return n.cut(n.others(), false) }, (*Node).heal}
	Deaf         = Condition{"cut inwards", judge.NoMajority, func(n *Node) error { return n.cut(n.others(), true) }, (*Node).heal}
	CutToLeader  = Condition{"cut towards the leader", judge.NoMajority, (*Node).cutToLeader, (*Node).heal}
	SlowDisk     = Condition{"slow disk", judge.SlowDisk, syncsTake(2 * time.Second), syncsTake(0)}
	Flood        = Condition{"flood", judge.Busy, (*Node).flood, (*Node).dismiss}
	DiskFull     = Condition{"disk full", judge.DiskFull, (*Node).fillDisk, func(n *Node) error { return Volume(n.cfg.Data()).Free() }}
	DatabaseFull = Condition{"database full", judge.DatabaseFull, func(n *Node) error { return n.fill(n.socket()) }, func(n *Node) error { return n.unfill(n.socket()) }}
	QuotaFull    = Condition{"quota full", judge.QuotaFull, func(n *Node) error { return n.fill(n.appSocket()) }, func(n *Node) error { return n.unfill(n.appSocket()) }}
)

// Endure lets the victims have the condition for that long. fails says that some calls must fail
// meanwhile. It returns when all calls work again, and the nodes have had the time to say so.
func (c *Cluster) Endure(ctx context.Context, what Condition, victims []*Node, lasts time.Duration, fails bool) error {
	cause := history.Op{Kind: judge.Cause, Item: what.cause, Live: fails}
	// Any process may lose its leases, also one that begins meanwhile.
	trouble := history.Op{Kind: judge.Fault, Item: "lasting " + what.Name, Name: victims[0].cfg.Process(), Live: true, Result: history.OK}
	for _, n := range c.Nodes {
		next := n.cfg
		next.Life++
		trouble.Items = append(trouble.Items, n.cfg.Process(), next.Process())
	}
	for _, n := range victims {
		cause.Items = append(cause.Items, n.Name())
	}
	witnessed := c.rec.For(app.Witness.Name)
	trouble, cause = c.rec.Call(trouble), witnessed.Call(cause)
	if err := All(victims, what.begin); err != nil {
		return fmt.Errorf("begin the %s: %w", what.Name, err)
	}
	select {
	case <-time.After(lasts):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := All(victims, what.end); err != nil {
		return c.stuck(ctx, fmt.Errorf("end the %s: %w", what.Name, err))
	}
	witnessed.Return(cause)
	err := c.Working(ctx)
	c.rec.Return(trouble) // a full database takes writes only some time after the delete
	return err
}

// toRecover is how long calls may fail after a condition. A quota is free again within a minute.
const toRecover = 2*time.Minute + judge.ToForget

// Working waits until each call of each witness works, and the nodes are in order or never will be.
// No process is started again for that.
func (c *Cluster) Working(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, toRecover)
	defer cancel()
	for since := history.Now(); ; {
		var processes []string
		for _, n := range c.Nodes {
			if processes = append(processes, n.cfg.Process()); !n.runs() {
				return c.stuck(ctx, n.explain(fmt.Errorf("the process of %s has ended", n.Name())))
			}
		}
		h, err := history.Skim(c.Histories, func(recipe string, _, _ int64) bool { return recipe == app.Witness.Name })
		if err != nil {
			return err
		}
		lacks := judge.Recovery(h, processes, app.Tries(), since)
		if lacks == "" {
			return nil
		}
		select {
		case <-time.After(1500 * time.Millisecond):
		case <-ctx.Done():
			return c.stuck(ctx, errors.New(lacks))
		}
	}
}

// unplug is a power cut as the others see it: no connection is closed, and nothing is refused.
func (n *Node) unplug() error {
	o := n.c.rec.Call(history.Op{Kind: judge.Fault, Item: "power cut", Name: n.cfg.Process(), Result: history.OK})
	defer n.c.rec.Return(o)
	n.c.net.around(n.i, wire.Link{Cut: true})
	return n.crash()
}

// cut swallows what n sends to the others, or what they send to it.
func (n *Node) cut(others []*Node, inwards bool) error {
	return All(others, func(o *Node) error {
		from, to := n.i, o.i
		if inwards {
			from, to = to, from
		}
		n.c.net.wire.Set(from, to, wire.Link{Cut: true})
		return n.c.net.probe(from, to, func(f flow) bool { return f.sent == 20 && f.came == 0 })
	})
}

func (n *Node) cutToLeader() error {
	leader, err := n.c.Leader(context.Background())
	if err != nil {
		return err
	}
	return n.cut([]*Node{leader}, false)
}

func syncsTake(d time.Duration) func(*Node) error {
	return func(n *Node) error {
		n.syncs.Set(d)
		return nil
	}
}

// fillDisk leaves a member less than it demands, and enough for what the others write meanwhile. A
// served machine keeps nothing free.
func (n *Node) fillDisk() error {
	s, err := n.answer(context.Background())
	if err != nil {
		return err
	}
	if isMember(s) {
		return Volume(n.cfg.Data()).Fill(50 << 20)
	}
	return Volume(n.cfg.Data()).Fill(0)
}

func (n *Node) appSocket() string { return filepath.Join(n.cfg.Dir, "apps", app.Guest, "peer.sock") }

const filling = "filling/"

// fill is a program that stores keys until the smallest is refused. It goes on trying, since the
// compaction of history makes room.
func (n *Node) fill(socket string) error {
	ctx, cancel := context.WithCancel(context.Background())
	c, err := node.Dial(ctx, socket)
	if err != nil {
		cancel()
		return err
	}
	var working sync.WaitGroup
	n.client = func() {
		cancel()
		working.Wait()
		c.Close(context.Background())
	}
	refused := make(chan struct{})
	full := sync.OnceFunc(func() { close(refused) })
	working.Go(func() {
		sizes := []int{256 << 10, 8 << 10, 1}
		for i, at := 0, 0; ctx.Err() == nil; i++ {
			_, err := c.Etcd().Put(ctx, fmt.Sprint(filling, i), strings.Repeat("x", sizes[at]))
			if errors.Is(err, rpctypes.ErrNoSpace) {
				if at = (at + 1) % len(sizes); at > 0 {
					continue
				}
				full()
			}
			if err != nil {
				time.Sleep(100 * time.Millisecond)
			}
		}
	})
	select {
	case <-refused:
		return nil
	case <-time.After(mayGoOn):
		return errors.Join(errors.New("no write was refused"), n.dismiss())
	}
}

// unfill does what the problem says: it deletes what is not needed.
func (n *Node) unfill(socket string) error {
	n.dismiss()
	ctx, cancel := context.WithTimeout(context.Background(), mayGoOn)
	defer cancel()
	c, err := node.Dial(ctx, socket)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	_, err = c.Etcd().Delete(ctx, filling, clientv3.WithPrefix())
	return err
}

// Cast returns the nodes by their roles now: the raft leader, the other voters, the one with the
// copy, those that are served, and the members that serve these.
func (c *Cluster) Cast(ctx context.Context) (cast Cast, err error) {
	if cast.Leader, err = c.Leader(ctx); err != nil {
		return cast, err
	}
	for _, n := range c.Nodes {
		s, err := n.answer(ctx)
		switch {
		case err != nil:
			return cast, n.explain(err)
		case n == cast.Leader:
		case votes(s):
			cast.Followers = append(cast.Followers, n)
		case isMember(s):
			cast.Copy = n
		default:
			i := slices.IndexFunc(c.Nodes, func(o *Node) bool { return o.Name() == s.ServedBy })
			if i < 0 {
				return cast, fmt.Errorf("no member serves %s", n.Name())
			}
			cast.Served, cast.Serving = n, c.Nodes[i]
		}
	}
	return cast, nil
}

// A Cast is the nodes of a cluster by their roles. A role that no node has is nil.
type Cast struct {
	Leader, Copy, Served, Serving *Node
	Followers                     []*Node
}
