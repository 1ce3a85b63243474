package members

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/node/internal/env"
)

// GiveUpData makes this node join its cluster again without its data.
func (m *Members) GiveUpData(ctx context.Context) error {
	c := m.Cluster()
	if c == nil {
		return env.StandaloneError("no other node has its data")
	}
	if m.Config().Client {
		return env.ClientNodeError("it has no data")
	}
	var before bootstrap.DriverStatus
	var cluster rules.Hash
	err := m.awaitPrecondition(ctx, func() (err error) {
		before = c.Driver.Status()
		cluster, err = rejoinTarget(before)
		return err
	})
	if err != nil {
		return err
	}
	if before.Plan != rules.Blocked { // a blocked node has no member, so it cannot release anything
		m.ReleaseHolds(ctx)
		defer m.Resume()
	}
	unseal := m.SealSocket()
	defer unseal()
	if err := c.Member.GiveUp(ctx, cluster); err != nil {
		return fmt.Errorf("give up the data: %w", err)
	}
	if err := m.AwaitDriver(ctx, func(d bootstrap.DriverStatus) bool { return !d.State.Started || d.State.RaftID != before.State.RaftID }); err != nil {
		return m.incompleteError("give up the data", err)
	}
	return nil
}

// rejoinTarget returns the cluster that this node joins after GiveUpData.
func rejoinTarget(d bootstrap.DriverStatus) (rules.Hash, error) {
	own := d.State.TargetCluster
	if own == (rules.Hash{}) {
		own = d.State.MemberOf()
	}
	if err := checkUniqueID(d); err != nil {
		return own, err
	}
	others := otherClusters(d.Nodes, own)
	rolledBackNonMember := d.Corruption == rules.CorruptionRollback && !d.State.Member
	if rolledBackNonMember && len(others) == 0 && d.Leader != 0 {
		return own, nil
	}
	if d.Disputed && len(others) == 0 { // the operator chooses the other history, with or without a majority
		return own, nil
	}
	// A joining node has data before its state says that it is a member, and that data can be corrupt too.
	hasData := d.State.Member || (d.State.Started && d.Corruption != "")
	switch blocked := d.Plan == rules.Blocked && d.State.Superseded == nil; {
	case !blocked && len(others) == 1:
		return others[0], nil
	case !blocked && len(others) > 1:
		return own, membershipError("two-clusters", fmt.Sprintf("%d other clusters are reachable", len(others)),
			"this node cannot know which one it should join", "switch off the nodes of the unwanted clusters: peer status")
	case d.State.Superseded != nil && d.Leader == 0:
		return own, winnerUnreachableError(d)
	case !hasData:
		return own, membershipError("no-data", "this node has no data of a cluster to give up",
			"it has not been a member, or was removed", "peer status says what it waits for")
	}
	return own, checkQuorumWithoutSelf(d)
}

// otherClusters returns the clusters other than own that have a reachable member which has not stepped down.
func otherClusters(nodes []bootstrap.NodeStatus, own rules.Hash) (others []rules.Hash) {
	for _, n := range nodes {
		active := n.Responds && !n.Superseded
		foreign := n.Member != (rules.Hash{}) && n.Member != own
		if active && foreign && !slices.Contains(others, n.Member) {
			others = append(others, n.Member)
		}
	}
	return others
}

// checkUniqueID fails if another disk has this node's ID.
func checkUniqueID(d bootstrap.DriverStatus) error {
	for _, p := range d.Problems {
		cloned := d.Corruption == "" && (p.Code == "disk-copied" || p.Code == "disk-old")
		if p.Code == "id-twice" || cloned {
			return membershipError(p.Code, p.What, "another disk has this node's ID, so this node must join as a new one", p.Do)
		}
	}
	return nil
}

// checkQuorumWithoutSelf fails if the cluster may still need this node's data.
func checkQuorumWithoutSelf(d bootstrap.DriverStatus) error {
	isOtherVoter := func(e rules.ListEntry) bool { return !e.Learner && e.Node != d.State.ID }
	at := slices.IndexFunc(d.List, func(e rules.ListEntry) bool { return e.Node == d.State.ID })
	if at >= 0 && !d.List[at].Learner && !slices.ContainsFunc(d.List, isOtherVoter) {
		return membershipError("no-quorum", "this node's data may be needed", "it is the only voter",
			"if another machine is a learner, make it the voter: peer leave, then peer join; "+
				"this node then gets that machine's data. Otherwise restore a snapshot: peer snapshot ls")
	}
	if d.Leader == 0 || (at >= 0 && !bootstrap.SafeToStop(d.List, d.List[at].ID)) {
		return membershipError("no-quorum", "this node's data may be needed", "the other running voters are not a quorum",
			"start the others first: peer status")
	}
	return nil
}

// winnerUnreachableError is for a node that stopped after a take-over by another. It would have no cluster to join.
func winnerUnreachableError(d bootstrap.DriverStatus) error {
	name := cmp.Or(d.State.Superseded.Name, "the other machine")
	return membershipError("winner-silent", "the data of "+name+" cannot be used now",
		"that machine is unreachable, or has stopped too; this machine keeps its data",
		"switch it on and check its network cable; if it is lost, use this machine's data: peer take-over")
}
