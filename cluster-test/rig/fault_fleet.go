package rig

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/node"
)

// A Role says which nodes can have a fault. Roles change while a cluster runs.
type Role int

const (
	Anyone  Role = iota
	Member       // votes, or keeps the copy
	Voter        // has a vote
	Served       // has no member
	Serving      // its member serves a node without one
)

// roles returns the nodes that have the role now.
func (c *Cluster) roles(ctx context.Context, r Role) (have []*Node, err error) {
	if err := c.Ready(ctx); err != nil {
		return nil, err
	}
	all := make([]node.Status, len(c.Nodes))
	for i, n := range c.Nodes {
		if all[i], err = n.answer(ctx); err != nil {
			return nil, c.stuck(ctx, n.explain(err))
		}
	}
	for i, s := range all {
		serves := slices.ContainsFunc(all, func(o node.Status) bool { return !isMember(o) && o.ServedBy == s.Name })
		if r == Member && isMember(s) || r == Voter && votes(s) || r == Served && !isMember(s) || r == Serving && serves {
			have = append(have, c.Nodes[i])
		}
	}
	return have, nil
}

func votes(s node.Status) bool {
	return slices.ContainsFunc(s.Members, func(m node.MemberStatus) bool { return m.Self && m.Role == "voter" })
}

// on lets only nodes with that role have the fault.
func on(r Role, f Fault) Fault {
	f.On = r
	return f
}

// replace is a voter that is lost for good, and a person who removes it as docs/operations.md
// says. The node with the copy must get the vote. The machine comes back later, with an empty disk.
func (n *Node) replace() error {
	if err := n.wipe(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), mayGoOn)
	defer cancel()
	ask := n.next()[0].remote() // with or without a member
	for removed := error(errNotYet); ; time.Sleep(100 * time.Millisecond) {
		if removed != nil { // it is refused until the others miss the machine
			removed = ask.Remove(ctx, n.Name())
		}
		voters := 0
		for _, o := range n.others() {
			if s, err := o.status(ctx); err == nil && votes(s) {
				voters++
			}
		}
		if voters == Voters {
			return nil
		}
		if ctx.Err() != nil {
			return n.c.stuck(ctx, errors.Join(fmt.Errorf("%d vote without %s", voters, n.Name()), removed))
		}
	}
}

var errNotYet = errors.New("not yet")
