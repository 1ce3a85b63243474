package rig

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/wire"
	"github.com/quorate/quorate/node"
)

// members is how many of the nodes have a member: the voters, and one with a copy.
func (c *Cluster) members() int { return min(len(c.Nodes), c.voters+1) }

// isMember reports whether the node with that status has a member.
func isMember(s node.Status) bool { return s.Etcd.MemberID != "" }

// whole waits until the cluster has the right number of members and voters, at the listed
// addresses, and all other nodes are served. A machine that moved and lost its disk before the list
// knew of the move would wait for ten minutes for its old vote.
func (c *Cluster) whole(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		open := c.lacks(ctx)
		if open == nil {
			return nil
		}
		select {
		case <-time.After(time.Duration(len(c.Nodes)) * 50 * time.Millisecond / Voters): // asking costs each node time
		case <-ctx.Done():
			return fmt.Errorf("the cluster is not whole again: %w (%w)", open, context.Cause(ctx))
		}
	}
}

// lacks says what the cluster still needs to be whole. If it is whole, lacks records each node's
// member.
func (c *Cluster) lacks(ctx context.Context) error {
	calm := history.Op{Kind: judge.Calm}
	var ids []string
	var seen node.Status
	for _, n := range c.Nodes {
		s, err := n.status(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", n.Name(), err)
		}
		n.renice(c.nice(isMember(s)))
		if s.Leader == s.ID {
			seen = s
		}
		calm.Items = append(calm.Items, judge.MemberOf(n.Name(), s.Etcd.MemberID))
		if isMember(s) {
			ids = append(ids, s.ID)
		} else if s.ServedBy == "" {
			return fmt.Errorf("%s has no member, and none serves it: %v", n.Name(), s.Problems)
		}
	}
	if len(ids) != c.members() {
		return fmt.Errorf("%d nodes have a member; the leader shows %+v", len(ids), seen.Members)
	}
	votes := 0
	for _, m := range seen.Members {
		if m.Role != "voter" && m.Role != "learner" {
			continue
		}
		at := slices.Index(ids, m.ID)
		if at < 0 {
			return fmt.Errorf("%s (%s) is still a %s", m.ID, m.PeerURL, m.Role)
		}
		if c.net != nil && !c.alone() && !slices.ContainsFunc(c.Nodes, func(n *Node) bool { return m.PeerURL == fmt.Sprintf("https://%s:%d", c.net.addrs[n.i], raftPort) }) {
			return fmt.Errorf("%s is listed at %s", m.ID, m.PeerURL)
		}
		if ids = slices.Delete(ids, at, at+1); m.Role == "voter" {
			votes++
		}
	}
	if len(ids) > 0 || votes != c.voters {
		return fmt.Errorf("%d vote, and %v are no members; the leader shows %+v", votes, ids, seen.Members)
	}
	c.rec.Note(calm)
	return nil
}

// wipe is a machine that dies with its disk. It comes back with an empty one.
func (n *Node) wipe() error { return errors.Join(n.lose(), n.empty()) }

func (n *Node) empty() error {
	all, err := filepath.Glob(filepath.Join(n.cfg.Data(), "*"))
	for _, file := range all {
		err = errors.Join(err, os.RemoveAll(file))
	}
	return err
}

// exchangeAll gives each machine an empty disk, one after the other, like a script that follows
// docs/operations.md. The next machine is wiped as soon as the exit code allows it. Nothing else is
// checked.
func (n *Node) exchangeAll() error {
	for _, n := range append([]*Node{n}, n.others()...) {
		if err := errors.Join(n.wipe(), n.start()); err != nil {
			return err
		}
		args := n.command(app.PeerArg, "wait-ready", "--quorum", "--timeout", mayGoOn.String(), "--socket", n.socket())
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			return n.explain(fmt.Errorf("exchange %s: wait-ready: %w: %s", n.Name(), err, out))
		}
	}
	return nil
}

// mayGoOn is how long a script waits for the exit code.
const mayGoOn = time.Minute

// leave takes the node out of its cluster, although nobody may be there to take its place.
// Its program goes on.
func (n *Node) leave() error { return n.leaves(node.LeaveOptions{Force: true}) }

func (n *Node) leaves(o node.LeaveOptions) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return n.remote().Leave(ctx, o)
}

func (n *Node) comeBack() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return n.remote().Join(ctx)
}

// leads returns the node that leads raft, or another one if that is n itself.
func (n *Node) leads() []*Node {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if l, err := n.c.Leader(ctx); err == nil && l != n {
		n.dies = l
	} else {
		n.dies = n.next()[0]
	}
	return []*Node{n.dies}
}

// leaveMidst has the node leave its cluster, and kills the raft leader somewhere in the midst of it:
// changes of the member list are under way, and those who look for the next leader read that list.
func (n *Node) leaveMidst() error {
	n.left = make(chan error, 1)
	go func() { n.left <- n.leave() }()
	time.Sleep(rand.N(500 * time.Millisecond))
	return n.dies.crash()
}

// comeBackMidst is the end of leaveMidst. Leaving must come to its end once a majority is back, also
// if the answer was lost with the leader.
func (n *Node) comeBackMidst() error {
	if err := n.dies.start(); err != nil {
		return err
	}
	if err := <-n.left; err != nil {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if err := n.c.Ready(ctx); err != nil {
			return err
		}
		if err := n.leave(); err != nil {
			return fmt.Errorf("leave after the raft leader's death: %w", err)
		}
	}
	return n.comeBack()
}

// leaveWhileCopying has the node leave when it was just let in, and its member has no data yet. raft
// never tells such a member that it was removed.
func (n *Node) leaveWhileCopying() error {
	if err := n.leave(); err != nil {
		return err
	}
	defer n.heal()
	n.c.net.around(n.i, wire.Link{Delay: 100 * time.Millisecond}) // so that the data is some round trips behind
	if err := n.comeBack(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), mayGoOn)
	defer cancel()
	var s node.Status
	for ; !isMember(s) && ctx.Err() == nil; time.Sleep(2 * time.Millisecond) {
		s, _ = n.status(ctx)
	}
	n.c.net.around(n.i, wire.Link{Ports: []uint16{raftPort}})
	s, _ = n.status(ctx)
	ctx, cancel = context.WithTimeout(context.Background(), mayGoOn)
	defer cancel()
	if err := n.remote().Leave(ctx, node.LeaveOptions{Force: true}); err != nil {
		return n.c.stuck(ctx, fmt.Errorf("%s leaves while it gets its copy: %w", n.Name(), err))
	}
	if !isMember(s) || s.Etcd.Applied > 0 {
		return fmt.Errorf("it was no member without data: %+v", s.Etcd)
	}
	return nil
}

// move is a machine that loses its power and gets another address. Nobody changes the
// join lists, unless all move.
func (n *Node) move() error { return errors.Join(n.lose(), n.c.net.move(n.i)) }

// come starts the machine that is off at first. It stays, with a copy of the data, until it
// retires.
func (n *Node) come() error {
	if n.isOn() {
		return errors.New("it is there already")
	}
	if err := n.start(); err != nil {
		return err
	}
	n.c.Nodes = append(n.c.Nodes, n)
	return nil
}

func (n *Node) isOn() bool { return slices.Contains(n.c.Nodes, n) }

// retire exchanges the machine for the others: it keeps its vote, if it has one, until
// another has it, and is switched off. It would come again as a new one.
func (n *Node) retire() error {
	if !n.isOn() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if err := errors.Join(n.come(), n.c.Ready(ctx)); err != nil {
			return err
		}
	}
	if err := n.leaves(node.LeaveOptions{}); err != nil {
		return err
	}
	n.c.Nodes = slices.DeleteFunc(slices.Clone(n.c.Nodes), func(o *Node) bool { return o == n })
	return errors.Join(n.crash(), n.empty()) // its program would wait for a cluster to give back what it holds
}

func (n *Node) stay() error { return nil }
