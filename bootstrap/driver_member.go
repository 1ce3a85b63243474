package bootstrap

import (
	"context"
	"errors"
)

// A ChangingMember is a [Member] that can join a running cluster and change the
// member list. With a plain Member, the [Driver] forms clusters but never changes
// them.
//
// All calls but Raft come from the Driver's goroutine, one at a time.
type ChangingMember interface {
	Member

	// Enter runs the member of a node that was let in under the ID id. With a list,
	// the member begins with an empty directory and joins the listed members as a
	// learner. The old content of the directory was never part of a cluster and is
	// moved aside first.
	//
	// Enter must use no other ID: a member that starts empty under an ID that has
	// voted can split the cluster. If the cluster lists this node under another ID,
	// or not at all, the error wraps [ErrNotListed]. The member has sent no message
	// then.
	//
	// Without a list the member runs on from its directory, as Start does for a
	// founder. It uses the node's current advertised address in this case too.
	//
	// Ready is closed once the member has answered a linearizable read of its own.
	// It then has all writes that were acknowledged before. In a running cluster,
	// etcd's own ready signal comes seconds later and proves less. After Ready,
	// directories that Expel kept of the same etcd cluster may be deleted.
	Enter(ctx context.Context, list []ListEntry, id RaftID) error

	// Expel stops the member if it runs, and renames its directory and log to
	// kept-<etcd's cluster ID>-<UTC time>. The member was removed from its cluster, or
	// may have been part of one. Nothing is deleted. After a crash in the middle Expel
	// is called again, so it must move the files that [Member.Look] checks last.
	Expel(ctx context.Context) error

	// Raft is what the member knows now. It is cheap, does not block, and may be
	// called from any goroutine; it is part of every answer to other nodes.
	Raft() Raft

	// Lead reads the input of [Govern] through a quorum. It is only called while
	// Raft says that this member leads. ctx bounds it.
	Lead(ctx context.Context) (Leading, error)

	// Change makes one step of [Govern]. It returns nil once it is committed. After
	// an error the step may or may not take effect; the Driver then goes on from
	// what Lead reads. Only etcd's basic validation guards the step: etcd's strict
	// check is off.
	Change(ctx context.Context, s Step) error

	// Redirect makes the running member reach member id at url, whatever the list
	// says, until the list changes. It is called repeatedly, and does not block.
	Redirect(id RaftID, url string) error
}

// ErrNotListed is returned by Enter where the cluster does not list this node
// under the ID with which it was to enter.
var ErrNotListed = errors.New("bootstrap: not on the member list under that ID")
