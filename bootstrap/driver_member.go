package bootstrap

import (
	"context"
	"errors"
)

// A ChangingMember is a [Member] that can enter a cluster that runs, and change
// who is on its list. The [Driver] asks whether its Member is one; with another one
// it forms clusters and never changes them.
//
// All calls but Raft come from the Driver's goroutine, one at a time.
type ChangingMember interface {
	Member

	// Enter runs the member of a node that was let in under the ID id. With a list
	// it begins there, with an empty directory: what is in it never took part in
	// anything and is moved aside first. It joins the cluster whose members are on
	// the list, as one of which this node is a learner.
	//
	// The ID is a promise: a member that starts empty under an ID that has voted
	// makes two clusters of one. So Enter must run no other one. If the cluster
	// itself gives this node another ID than id, or none, it returns an error that
	// wraps [ErrNotListed], and no message was sent as a member.
	//
	// Without a list the member runs on from its directory, as Start does for a
	// founder; the advertised address is the node's own then too.
	//
	// Ready is closed once the member has answered a linearizable read of its own:
	// it has all that was acknowledged before. etcd's own notice comes seconds
	// later in a cluster that runs, and says less. From then on what Expel kept of
	// the same etcd cluster may be deleted.
	Enter(ctx context.Context, list []ListEntry, id RaftID) error

	// Expel stops the member if it runs, and renames its directory and log to
	// kept-<etcd's cluster ID>-<UTC time>: it was removed from its cluster, or may
	// have been part of one. Nothing is deleted. It is called again after a crash in the
	// middle, so what [Member.Look] takes for data goes last.
	Expel(ctx context.Context) error

	// Raft is what the member knows now. It is cheap, does not block, and may be
	// called from any goroutine; it is part of every answer to other nodes.
	Raft() Raft

	// Lead reads, through a quorum, what the leader decides from. It is only called
	// while Raft says that this member leads. ctx bounds it.
	Lead(ctx context.Context) (Leading, error)

	// Change makes one step of [Govern]. It returns nil once it is committed. After
	// an error nobody knows whether it was or will be; the Driver then goes on
	// from what Lead reads. It is guarded by nothing but etcd's own validation:
	// the strict check of etcd is off.
	Change(ctx context.Context, s Step) error

	// Redirect has the running member look for another one at url, whatever its list
	// says, until the list changes. It is repeated, and does not block.
	Redirect(id RaftID, url string) error
}

// ErrNotListed is returned by Enter where the cluster does not list this node
// under the ID with which it was to enter.
var ErrNotListed = errors.New("bootstrap: not on the member list under that ID")
