package node

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
)

// The first and the longest pause between two checks whether the member is settled; see
// [Node.Settled].
const (
	settleFirst = 50 * time.Millisecond
	settleMost  = 3 * time.Second
)

// Settled waits until you may go on with the next machine, to replace or update it. The node must
// be [Node.Ready], and must have its final role in the cluster. If its machine or disk was
// replaced, the node has that role once it votes, or keeps the extra copy of the data while enough
// other nodes vote. The cluster then survives the loss of any other machine. A node that starts
// with its data has its role at once. A node that the cluster does not need as a member is settled
// once it has seen all voters running; until then it might be a voter that came back with an empty
// disk. A settled node stays settled when another machine fails later.
//
// If one machine has the only vote, waiting never makes it safe to replace that machine: call
// [Node.Leave] there first.
//
// Settled returns the same errors as Ready. If ctx ends while the node is ready but not yet
// settled, the error does not wrap [ErrNoQuorum].
func (n *Node) Settled(ctx context.Context) error {
	if err := n.Ready(ctx); err != nil {
		return err
	}
	for pause := settleFirst; ; {
		m, exchanged := n.runner.current()
		if m != nil && n.settled.Load() == m || n.guestSettled.Load() {
			return nil
		}
		if m == nil { // back off: many nodes may be waiting, and all ask the same node
			n.askOthers(ctx, time.Now(), freshWait)
			pause = min(2*pause, settleMost)
		} else {
			pause = settleFirst
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for this node's place in the cluster: %s: %w", n.unsettled(), context.Cause(ctx))
		case <-n.life.Done():
			return context.Cause(n.life)
		case <-exchanged:
		case <-time.After(pause):
		}
	}
}

// settle waits until the member m is settled (see hasPlace), and records that for as long as m
// runs.
func (n *Node) settle(ctx context.Context, m *embed.Member) {
	for pause := settleFirst; !n.hasPlace(ctx, m); pause = min(2*pause, settleMost) {
		select {
		case <-ctx.Done():
			return
		case <-m.Done():
			return
		case <-time.After(pause):
		}
	}
	n.settled.Store(m)
}

// hasPlace reports whether the cluster could now lose another machine. For a voter that started
// with its data, it is enough that the call m.List succeeds: that read is linearizable, so the
// voter has caught up.
func (n *Node) hasPlace(ctx context.Context, m *embed.Member) bool {
	members, err := m.List(ctx)
	if err != nil {
		return false
	}
	if n.cluster() == nil {
		return true
	}
	list := entries(members)
	self := slices.IndexFunc(list, func(e bootstrap.ListEntry) bool { return uint64(e.ID) == m.Status().ID })
	switch {
	case self < 0:
		return false
	case !list[self].Learner && !n.runner.empty.Load():
		return true
	}
	r, err := m.Client().Get(ctx, votersKey)
	if err != nil {
		return false
	}
	want := 0
	if len(r.Kvs) > 0 {
		want, _ = strconv.Atoi(string(r.Kvs[0].Value)) // a value that is not a number counts as unset
	}
	n.askOthers(ctx, time.Now(), freshWait)
	f := n.facts()
	if f.driver == nil {
		return false // a renewal has begun
	}
	if !slices.Contains(entries(f.list), list[self]) {
		return false // Status is a moment behind, and does not show the new vote yet
	}
	told, _ := f.told()
	for i := range list { // the leader's node says which members are up to date
		list[i].Near = slices.ContainsFunc(told, func(e bootstrap.ListEntry) bool { return e.ID == list[i].ID && e.Near })
	}
	return bootstrap.SafeToGoOn(list, list[self].ID, want)
}

// unsettled says, for errors, why the next machine must wait.
func (n *Node) unsettled() string {
	f := n.facts()
	if t := f.votersPresent(); len(t.absent) > 0 {
		return fmt.Sprintf("%d of %d voters can be reached; missing: %s", t.present, t.voters, strings.Join(t.absent, ", "))
	}
	for _, x := range f.list {
		if x.ID == f.member.ID && x.Learner {
			return "it has a copy of the data, and no vote yet"
		}
	}
	return "the leader has not seen all voters yet"
}
