// Package members handles requests to change the cluster's membership. It removes nodes that are permanently lost. It
// also lets a node leave the cluster, join it again, or give up its data and rejoin empty.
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
	"github.com/quorate/quorate/bootstrap/rules"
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

// Files are stored outside etcd, so they need their own check before a machine may leave.
type Files interface {
	Refresh(context.Context)
	MayLeave(s diagnosis.Status, force bool) error
}

// Members carries out an operator's requests to change the members of a node's cluster. Package node documents
// the calls.
type Members struct {
	*env.Env
	Node
	Holders
	Files        Files
	Raft         func() rules.Raft      // of the node's own member
	SealSocket   func() (unseal func()) // ends the watches of other processes, if the member is suspect
	LeaveOnClose bool
}

const (
	removalTTL          = 10 * time.Minute // how long a request to remove a node stays in force
	preconditionTimeout = 5 * time.Second  // how long Leave and GiveUpData wait for machines that are just starting
)

// Remove takes a lost node off the member list.
func (m *Members) Remove(ctx context.Context, name string) error {
	if m.Cluster() == nil {
		return env.StandaloneError("there is no member to remove")
	}
	m.refreshPeers(ctx)
	member, err := findMember(m.Status().Members, name)
	if err != nil {
		return err
	}
	if err := checkRemove(member); err != nil {
		return err
	}
	// Retry, since the lost node may have been the raft leader.
	for err = m.RequestRemoval(ctx, member.ID); err != nil; err = m.RequestRemoval(ctx, member.ID) {
		if !m.Sleep(ctx, 100*time.Millisecond) {
			return m.incompleteError("remove "+diagnosis.DisplayName(member), fmt.Errorf("%w: %w", recipes.ErrNoQuorum, context.Cause(ctx)))
		}
	}
	for listed, err := m.isMember(ctx, member.ID); listed || err != nil; listed, err = m.isMember(ctx, member.ID) {
		if !m.Sleep(ctx, 100*time.Millisecond) {
			return m.incompleteError("remove "+diagnosis.DisplayName(member), context.Cause(ctx))
		}
	}
	return nil
}

// RequestRemoval writes the key that asks the leader to remove a permanently lost node.
func (m *Members) RequestRemoval(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, env.WriteTimeout)
	defer cancel()
	lease, err := m.Etcd().Grant(ctx, int64(removalTTL/time.Second))
	if err != nil {
		return err
	}
	_, err = m.Etcd().Put(ctx, env.GoneKey+node, "", clientv3.WithLease(lease.ID))
	return err
}

// refreshPeers polls the other nodes, because the driver's last round may be seconds old.
func (m *Members) refreshPeers(ctx context.Context) {
	m.PollPeers(ctx, time.Now(), env.WriteTimeout)
}

// RemoveID is Remove for an etcd client, which knows a member by its raft ID.
func (m *Members) RemoveID(ctx context.Context, id uint64) error {
	for _, e := range m.Raft().List {
		if uint64(e.ID) == id {
			return m.Remove(ctx, e.Node)
		}
	}
	return membershipError("no-member", fmt.Sprintf("no member has the ID %x", id), "the member list does not have it", "see peer member ls")
}

// isMember looks the node up in the member list, with a linearizable read.
func (m *Members) isMember(ctx context.Context, node string) (bool, error) {
	if member := m.Member(); member != nil {
		l, err := member.List(ctx)
		return slices.ContainsFunc(env.Entries(l), func(e rules.ListEntry) bool { return e.Node == node }), err
	}
	r, err := m.Etcd().MemberList(ctx) // on a proxy node
	if err != nil {
		return false, err
	}
	for _, member := range r.Members {
		if member.Name == node {
			return true, nil
		}
	}
	return false, nil
}

// incompleteError returns the error for an operation that did not finish, with the node's current problems.
func (m *Members) incompleteError(what string, err error) error {
	if m.Ctx.Err() != nil {
		return context.Cause(m.Ctx)
	}
	return fmt.Errorf("%s: %w%s", what, err, m.problemSummary())
}

func (m *Members) problemSummary() string {
	var texts []string
	for _, p := range m.Status().Problems {
		texts = append(texts, p.What)
	}
	if texts == nil {
		return ""
	}
	return ": " + strings.Join(texts, "; ")
}

// findMember returns the member with that name or node ID.
func findMember(all []diagnosis.Member, name string) (diagnosis.Member, error) {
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
		names = append(names, diagnosis.DisplayName(m))
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return diagnosis.Member{}, membershipError("no-member", fmt.Sprintf("no member is named %q", name),
			"the members are "+strings.Join(names, ", "), "see peer member ls")
	}
	var ids []string
	for _, m := range found {
		ids = append(ids, m.ID)
	}
	return diagnosis.Member{}, membershipError("name-twice", fmt.Sprintf("%d members are named %q", len(found), name),
		"names are not unique", "name the member by its ID: "+strings.Join(ids, ", "))
}

// checkRemove rejects the removal of a running member. A proxy node polls only the leader, and knows the others from
// gossip.
func checkRemove(m diagnosis.Member) error {
	reachable := m.RPC == "ok" || (m.RPC == "" && m.Gossip == "alive")
	switch {
	case m.Self:
		return membershipError("member-runs", "cannot remove "+diagnosis.DisplayName(m)+": it is this node, and is still running",
			"a running node must leave instead", "peer leave")
	case reachable && m.Phase != string(diagnosis.Blocked):
		return membershipError("member-runs", "cannot remove "+diagnosis.DisplayName(m)+": it is still running",
			"a running node must leave instead, and keeps its vote until another node has replaced it", "on that machine: peer leave")
	}
	return nil
}

// Leave takes this node out of its cluster.
func (m *Members) Leave(ctx context.Context, force bool) error {
	c := m.Cluster()
	if c == nil {
		return env.StandaloneError("there is no cluster to leave")
	}
	if m.Config().Client {
		return env.ClientNodeError("it is not a member, so it cannot leave")
	}
	m.Files.Refresh(ctx)
	err := m.awaitPrecondition(ctx, func() error {
		s := m.Status()
		return cmp.Or(checkLeave(s, env.PeersVoterTarget(c.Driver.Status()), force), m.Files.MayLeave(s, force))
	})
	if err != nil {
		return err
	}
	m.ReleaseHolds(ctx)
	unseal := m.SealSocket()
	defer unseal()
	if err := c.Member.Leave(ctx, force); err != nil {
		m.Resume()
		return fmt.Errorf("leave the cluster: %w", err)
	}
	if err := m.AwaitDriver(ctx, func(d bootstrap.DriverStatus) bool { return d.State.Left && !d.State.Started }); err != nil {
		return m.incompleteError("leave the cluster", err)
	}
	return nil
}

// awaitPrecondition retries check for up to preconditionTimeout. A failure may be transient: the replacement node may
// be starting, or a response may have been late.
func (m *Members) awaitPrecondition(ctx context.Context, check func() error) error {
	checkCtx, cancel := context.WithTimeout(ctx, preconditionTimeout)
	defer cancel()
	return retry(checkCtx, m.Ctx, func() error {
		m.refreshPeers(checkCtx)
		return check()
	})
}

// retry calls f until it succeeds. If ctx is done first, it returns f's last error.
func retry(ctx, nodeCtx context.Context, f func() error) error {
	for {
		err := f()
		if err == nil || ctx.Err() != nil {
			return err
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
		case <-nodeCtx.Done():
			return context.Cause(nodeCtx)
		}
	}
}

// checkLeave refuses if leaving would stop the cluster, or leave fewer voters than the
// user expects. wanted is the other voters' setting of Voters, if they agree.
func checkLeave(s diagnosis.Status, wanted int, force bool) error {
	var self diagnosis.Member
	voters := 0
	reachable := 0
	spares := 0
	for _, m := range s.Members {
		switch {
		case m.Self:
			self = m
		case m.Role == "voter":
			voters++
			if m.RPC == "ok" {
				reachable++
			}
		case m.RPC == "ok": // a learner, or a node that waits
			spares++
		}
	}
	switch {
	case self.Role != "voter":
		return nil
	case voters == 0 && spares == 0:
		return membershipError("last-voter", "this node is the only voter", "the cluster would have no voter left",
			"start another machine first. A paired machine that is alone need not leave: peer unpair. "+
				"To start again with no data, stop the node, and run peer reset --data-dir DIR")
	case !s.Quorum || (reachable < voters/2+1 && spares == 0):
		return &problem.Error{
			Problem: problem.Problem{
				Code: "no-quorum",
				What: "this node cannot leave now",
				Why:  fmt.Sprintf("%d of the %d other voters are running, which is not a quorum", reachable, voters),
				Do:   "start the others first: peer status",
			},
			Err: errors.Join(env.ErrMembers, recipes.ErrNoQuorum),
		}
	case spares == 0 && !force && (wanted == 0 || wanted > voters):
		return membershipError("no-successor", "no other node can replace this one",
			fmt.Sprintf("%d voters would be left, and the cluster would tolerate %d failures", voters, (voters-1)/2),
			"start another machine with the same configuration first, or leave anyway: peer leave --force")
	}
	return nil
}

// Join brings back a node that has left.
func (m *Members) Join(ctx context.Context) error {
	c := m.Cluster()
	if c == nil {
		return env.StandaloneError("there is no cluster to join")
	}
	if m.Config().Client {
		return env.ClientNodeError("it never gets a member")
	}
	if err := c.Member.Rejoin(ctx); err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	m.Resume()
	return nil
}

func membershipError(code, what, why, do string) error {
	return problem.Refuse(env.ErrMembers, code, what, why, do)
}
