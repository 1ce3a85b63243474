// Package members handles requests to change the cluster's membership. It removes nodes that are lost for good. It also
// lets a node leave the cluster, join it again, or give up its data and rejoin empty.
//
// The package does not change etcd's member list itself. It refuses a request that would harm the cluster, and records
// any other request. The membership loop on the raft leader's node (the driver of package bootstrap) then changes the
// member list.
package members

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/recipes"
)

// Node is what Members needs of the core.
type Node interface {
	Status() diagnosis.Status
	Member() *embed.Member
	Etcd() *clientv3.Client
}

// Holders are the clients that hold locks through the node.
type Holders interface {
	ReleaseHolds(context.Context)
	Resume()
}

// Files are kept outside the store, so they too decide whether a machine may leave.
type Files interface {
	Refresh(context.Context)
	MayLeave(s diagnosis.Status, force bool) error
}

// Members carries out a person's requests to change the members of a node's cluster. Package node documents
// the calls.
type Members struct {
	*env.Env
	Node
	Holders
	Files        Files
	Raft         func() bootstrap.Raft // of the node's own member
	LeaveOnClose bool
}

const (
	goneTTL    = 10 * time.Minute // how long a request to remove a node stays in force
	comingWait = 5 * time.Second  // how long Leave and GiveUpData wait for machines that are just starting
)

// Remove takes a lost node off the member list.
func (n *Members) Remove(ctx context.Context, name string) error {
	if n.Cluster() == nil {
		return env.Alone("there is no member to remove")
	}
	n.lookAgain(ctx)
	m, err := find(n.Status().Members, name)
	if err != nil {
		return err
	}
	if err := mayRemove(m); err != nil {
		return err
	}
	// Retry, since the lost node may have been the raft leader.
	for err = n.NoteGone(ctx, m.ID); err != nil; err = n.NoteGone(ctx, m.ID) {
		if !n.Sleep(ctx, 100*time.Millisecond) {
			return n.unfinished("remove "+diagnosis.Called(m), fmt.Errorf("%w: %w", recipes.ErrNoQuorum, context.Cause(ctx)))
		}
	}
	for on, err := n.isMember(ctx, m.ID); on || err != nil; on, err = n.isMember(ctx, m.ID) {
		if !n.Sleep(ctx, 100*time.Millisecond) {
			return n.unfinished("remove "+diagnosis.Called(m), context.Cause(ctx))
		}
	}
	return nil
}

// NoteGone writes the key that tells the leader's node that a node will not come back.
func (n *Members) NoteGone(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, env.WriteWait)
	defer cancel()
	lease, err := n.Etcd().Grant(ctx, int64(goneTTL/time.Second))
	if err != nil {
		return err
	}
	_, err = n.Etcd().Put(ctx, env.GoneKey+node, "", clientv3.WithLease(lease.ID))
	return err
}

// lookAgain asks the other nodes for their state, and waits briefly for the answers. The
// driver's last round may be seconds old, and a node may have ended since.
func (n *Members) lookAgain(ctx context.Context) {
	n.AskOthers(ctx, time.Now(), env.WriteWait)
}

// RemoveID is Remove for an etcd client, which knows a member by its raft ID.
func (n *Members) RemoveID(ctx context.Context, id uint64) error {
	for _, e := range n.Raft().List {
		if uint64(e.ID) == id {
			return n.Remove(ctx, e.Node)
		}
	}
	return refused("no-member", fmt.Sprintf("no member has the ID %x", id), "the member list does not have it", "see peer member ls")
}

// isMember asks a majority whether the node is on the member list.
func (n *Members) isMember(ctx context.Context, node string) (bool, error) {
	if m := n.Member(); m != nil {
		l, err := m.List(ctx)
		return slices.ContainsFunc(env.Entries(l), func(e bootstrap.ListEntry) bool { return e.Node == node }), err
	}
	r, err := n.Etcd().MemberList(ctx) // the members of other nodes serve this one
	if err != nil {
		return false, err
	}
	for _, m := range r.Members {
		if m.Name == node {
			return true, nil
		}
	}
	return false, nil
}

// unfinished returns the error for an operation that did not finish. It adds what the node waits
// for.
func (n *Members) unfinished(what string, err error) error {
	if n.Life.Err() != nil {
		return context.Cause(n.Life)
	}
	return fmt.Errorf("%s: %w%s", what, err, n.waiting())
}

// waiting returns what the node waits for, to be added to an error.
func (n *Members) waiting() string {
	var texts []string
	for _, p := range n.Status().Problems {
		texts = append(texts, p.What)
	}
	if texts == nil {
		return ""
	}
	return ": " + strings.Join(texts, "; ")
}

// find returns the member with that name or node ID.
func find(all []diagnosis.Member, name string) (diagnosis.Member, error) {
	var found []diagnosis.Member
	var names []string
	for _, m := range all {
		if m.Role == "" {
			continue
		}
		if m.ID == name {
			return m, nil
		}
		if m.Name == name {
			found = append(found, m)
		}
		names = append(names, diagnosis.Called(m))
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return diagnosis.Member{}, refused("no-member", fmt.Sprintf("no member is named %q", name), "the members are "+strings.Join(names, ", "), "see peer member ls")
	}
	var ids []string
	for _, m := range found {
		ids = append(ids, m.ID)
	}
	return diagnosis.Member{}, refused("name-twice", fmt.Sprintf("%d members are named %q", len(found), name), "names are not unique", "name the member by its ID: "+strings.Join(ids, ", "))
}

// mayRemove refuses to remove a member that runs. A node without a member asks only the leader's
// node, and knows the other nodes only from gossip.
func mayRemove(m diagnosis.Member) error {
	switch {
	case m.Self:
		return refused("member-runs", "cannot remove "+diagnosis.Called(m)+": it is this node, and is still running", "a running node must leave instead", "peer leave")
	case (m.RPC == "ok" || (m.RPC == "" && m.Gossip == "alive")) && m.Phase != string(diagnosis.Blocked):
		return refused("member-runs", "cannot remove "+diagnosis.Called(m)+": it is still running", "a running node must leave instead, and keeps its vote until another node has replaced it", "on that machine: peer leave")
	}
	return nil
}

// Leave takes this node out of its cluster.
func (n *Members) Leave(ctx context.Context, force bool) error {
	c := n.Cluster()
	if c == nil {
		return env.Alone("there is no cluster to leave")
	}
	if n.Config().Client {
		return env.IsClient("it is not a member, so it cannot leave")
	}
	n.Files.Refresh(ctx)
	err := n.permitted(ctx, func() error {
		s := n.Status()
		return cmp.Or(mayLeave(s, env.WantedByOthers(c.Driver.Status()), force), n.Files.MayLeave(s, force))
	})
	if err != nil {
		return err
	}
	n.ReleaseHolds(ctx)
	if err := c.Member.Leave(ctx, force); err != nil {
		n.Resume()
		return fmt.Errorf("leave the cluster: %w", err)
	}
	if err := n.AwaitDriver(ctx, func(d bootstrap.DriverStatus) bool { return d.State.Left && !d.State.Started }); err != nil {
		return n.unfinished("leave the cluster", err)
	}
	return nil
}

// permitted calls the function may until it returns nil, for at most comingWait. A reason to refuse
// may pass quickly: the replacing node may be starting, or an answer may have come late.
func (n *Members) permitted(ctx context.Context, may func() error) error {
	soon, cancel := context.WithTimeout(ctx, comingWait)
	defer cancel()
	return retry(soon, n.Life, func() error {
		n.lookAgain(soon)
		return may()
	})
}

// retry calls f until it returns nil. If the context soon ends first, it returns f's last error.
func retry(soon, life context.Context, f func() error) error {
	for {
		err := f()
		if err == nil || soon.Err() != nil {
			return err
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-soon.Done():
		case <-life.Done():
			return context.Cause(life)
		}
	}
}

// mayLeave refuses if leaving would stop the cluster, or leave fewer voters than the
// user expects. wanted is the other voters' setting of Voters, if they agree.
func mayLeave(s diagnosis.Status, wanted int, force bool) error {
	var self diagnosis.Member
	voters := 0
	here := 0
	spares := 0
	for _, m := range s.Members {
		switch {
		case m.Self:
			self = m
		case m.Role == "voter":
			voters++
			if m.RPC == "ok" {
				here++
			}
		case m.RPC == "ok": // a learner, or a node that waits
			spares++
		}
	}
	switch {
	case self.Role != "voter":
		return nil
	case voters == 0 && spares == 0:
		return refused("last-voter", "this node is the only voter", "the cluster would have no voter left",
			"start another machine first. A paired machine that is alone need not leave: peer unpair. To start again with no data, stop the node, and run peer reset --data-dir DIR")
	case !s.Quorum || (here < voters/2+1 && spares == 0):
		return &problem.Error{Problem: problem.Problem{Code: "no-quorum", What: "this node cannot leave now", Why: fmt.Sprintf("%d of the %d other voters are running, which is not a quorum", here, voters), Do: "start the others first: peer status"},
			Err: errors.Join(env.ErrMembers, recipes.ErrNoQuorum)}
	case spares == 0 && !force && (wanted == 0 || wanted > voters):
		return refused("no-successor", "no other node can replace this one", fmt.Sprintf("%d voters would be left, and the cluster would tolerate %d failures", voters, (voters-1)/2),
			"start another machine with the same configuration first, or leave anyway: peer leave --force")
	}
	return nil
}

// Join brings back a node that has left.
func (n *Members) Join(ctx context.Context) error {
	c := n.Cluster()
	if c == nil {
		return env.Alone("there is no cluster to join")
	}
	if n.Config().Client {
		return env.IsClient("it never gets a member")
	}
	if err := c.Member.Rejoin(ctx); err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	n.Resume()
	return nil
}

func refused(code, what, why, do string) error {
	return problem.Refuse(env.ErrMembers, code, what, why, do)
}
