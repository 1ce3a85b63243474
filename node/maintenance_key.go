package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/node/internal/env"
)

// maintenanceKey has no lease, and is never deleted: a free lock has an empty value. So an unchanged revision proves
// that no machine has held the lock in between.
const maintenanceKey = env.MembersKeys + "maintenance"

const maintenanceAttemptTimeout = 5 * time.Second

// maintenanceRecord is the value of maintenanceKey. Fields may be added.
type maintenanceRecord struct {
	MaintenanceLock
	Boot string `json:"boot"` // of the last successful lock
	// Cluster is etcd's cluster ID. A take-over changes it, and so does a restore that replaces the data. That voids the lock.
	Cluster uint64 `json:"cluster,string"`
	// SharedName records that another machine had the holder's name. That machine cannot find out later, since a holder
	// without a member is on no list while it reboots.
	SharedName bool `json:"shared_name,omitempty"`
}

// belongsTo reports whether the node with that ID is the holder, or is the holder's machine with a new disk.
func (r *maintenanceRecord) belongsTo(members []MemberStatus, id string) bool {
	if r.ID == id {
		return true
	}
	hasName := slices.ContainsFunc(members, func(m MemberStatus) bool { return m.ID == id && m.Name == r.Name })
	return hasName && !r.SharedName && !r.matchesOtherMachine(members, id)
}

// matchesOtherMachine reports whether a machine other than that of the node id has the holder's ID or name. Machines from
// one image may share a name. An entry at the node's own address that is no member is its former self.
func (r *maintenanceRecord) matchesOtherMachine(members []MemberStatus, id string) bool {
	own := slices.IndexFunc(members, func(m MemberStatus) bool { return m.ID == id })
	return slices.ContainsFunc(members, func(m MemberStatus) bool {
		formerSelf := m.Role == "" && own >= 0 && m.Address == members[own].Address
		return m.ID != id && !formerSelf && (m.ID == r.ID || m.Name == r.Name)
	})
}

// describeWait tells another machine why it waits. A holder without a member is on no list while it reboots.
func (r *maintenanceRecord) describeWait(members []MemberStatus) string {
	if slices.ContainsFunc(members, func(m MemberStatus) bool { return m.ID == r.ID || m.Name == r.Name }) {
		return r.describe()
	}
	return r.describe() + ", but is not listed; that machine may be rebooting; only if it is permanently gone, run: peer maintenance unlock --force"
}

// tryLockMaintenance reads the key, checks that this machine is safe to stop, and writes the key if it is unchanged. It
// holds nothing while it checks, so a crash leaves nothing to undo.
func (n *Node) tryLockMaintenance(ctx context.Context, q maintenanceRequest) (maintenanceResult, error) {
	if n.core.Config().Client {
		return maintenanceResult{}, env.ClientNodeError("it takes no part in maintenance")
	}
	ctx, cancel := context.WithTimeout(ctx, maintenanceAttemptTimeout)
	defer cancel()
	held, read, err := n.readMaintenance(ctx)
	if err != nil {
		return retryMaintenance(err)
	}
	f := n.core.Facts()
	s := n.statusOf(f)
	// This comes first, since the cluster may look small only while the holder is away.
	if held != nil && !held.belongsTo(s.Members, s.ID) {
		return retryMaintenance(errors.New(held.describeWait(s.Members)))
	}
	if held != nil && q.MatchReason && held.Reason != q.Reason {
		return retryMaintenance(fmt.Errorf("this machine holds the maintenance lock for another reason: %q", held.Reason))
	}
	if s.Phase == Running && !q.AcceptOutage && f.IsVoterOfSmallCluster(f.Members()) {
		return maintenanceResult{}, problem.Refuse(ErrMembers, "maintenance-outage", "this node is never safe to stop",
			"with fewer than three voters, stopping a voter loses quorum", "add machines, or accept the outage: peer maintenance lock --accept-outage")
	}
	err = confirmSafeToStop(ctx, func(ctx context.Context) (Status, error) {
		n.core.Refresh(ctx)
		f := n.core.Facts()
		f.AcceptOutage = q.AcceptOutage
		s = n.statusOf(f)
		return s, ctx.Err()
	})
	if err != nil {
		return retryMaintenance(fmt.Errorf("this node is not safe to stop: %w", err))
	}
	next := maintenanceRecord{MaintenanceLock: MaintenanceLock{s.ID, s.Name, q.Reason, time.Now().UTC()}, Boot: q.Boot, Cluster: read.Header.ClusterId}
	if held != nil {
		next.Since, next.Reason, next.SharedName = held.Since, cmp.Or(q.Reason, held.Reason), held.SharedName
	}
	next.SharedName = next.SharedName || next.matchesOtherMachine(s.Members, s.ID)
	value, err := json.Marshal(next)
	if err != nil {
		return maintenanceResult{}, fmt.Errorf("encode the maintenance lock: %w", err)
	}
	if err := n.swapMaintenance(ctx, read, string(value), "maintenance lock", s.Name); err != nil {
		return retryMaintenance(err)
	}
	if q.Boot == "" {
		n.core.Log.Warn("the maintenance lock was taken without a boot ID, so an unlock after the boot will not release it")
	}
	return maintenanceResult{}, nil
}

func (n *Node) tryUnlockMaintenance(ctx context.Context, q maintenanceRequest) (maintenanceResult, error) {
	if n.core.Config().Client {
		return maintenanceResult{}, env.ClientNodeError("it takes no part in maintenance")
	}
	ctx, cancel := context.WithTimeout(ctx, maintenanceAttemptTimeout)
	defer cancel()
	held, read, err := n.readMaintenance(ctx)
	if err != nil {
		return retryMaintenance(err)
	}
	if held == nil || (q.MatchReason && held.Reason != q.Reason) {
		return maintenanceResult{}, nil
	}
	if q.AfterBoot && (held.Boot == q.Boot || held.Boot == "") {
		return maintenanceResult{}, nil
	}
	command := "maintenance unlock --force"
	if !q.Force {
		command = "maintenance unlock"
		if returned, err := n.awaitHolderReturn(ctx, held); err != nil {
			return retryMaintenance(err)
		} else if !returned {
			return maintenanceResult{}, nil
		}
		n.core.PublishUnfitness() // the next holder must know whether it can count on this machine
	}
	if err := n.swapMaintenance(ctx, read, "", command, held.Name); err != nil {
		return retryMaintenance(err)
	}
	return maintenanceResult{Released: true}, nil
}

// awaitHolderReturn waits until this machine works again. It returns false if this machine is not the holder.
func (n *Node) awaitHolderReturn(ctx context.Context, held *maintenanceRecord) (bool, error) {
	s := n.Status()
	if held.ID != s.ID && (held.Name != s.Name || held.SharedName) {
		return false, nil
	}
	// A learner or a proxy node is not settled while a voter is out, and that voter may be waiting for the lock.
	servesWithoutVote := slices.ContainsFunc(s.Members, func(m MemberStatus) bool {
		return m.Self && (m.Phase == bootstrap.PhaseProxy || (m.Role == "learner" && n.core.CaughtUp(n.core.Member())))
	})
	if held.ID == s.ID && servesWithoutVote {
		return true, nil
	}
	if err := n.Settled(ctx); err != nil {
		return false, err
	}
	return held.belongsTo(n.Status().Members, s.ID), nil // only a settled node has replaced its former self
}

// readMaintenance returns the holder, or nil.
func (n *Node) readMaintenance(ctx context.Context, opts ...clientv3.OpOption) (*maintenanceRecord, *clientv3.GetResponse, error) {
	if n.core.Starting() {
		return nil, nil, env.StartingError(ErrMembers)
	}
	read, err := n.core.Etcd().Get(ctx, maintenanceKey, opts...)
	if err != nil {
		return nil, nil, fmt.Errorf("read the maintenance lock, which needs quorum: %w", err)
	}
	var held maintenanceRecord
	if len(read.Kvs) == 0 || json.Unmarshal(read.Kvs[0].Value, &held) != nil || held.Cluster != read.Header.ClusterId {
		return nil, read, nil
	}
	return &held, read, nil
}

// swapMaintenance writes the key if it has not changed since read, even in a full database. The journal records that as
// command, with the holder's name.
func (n *Node) swapMaintenance(ctx context.Context, read *clientv3.GetResponse, value, command, holder string) error {
	var revision int64
	if len(read.Kvs) > 0 {
		revision = read.Kvs[0].ModRevision
	}
	record := n.core.Audit.BeginChange(ctx, command, holder)
	unchanged := clientv3.Compare(clientv3.ModRevision(maintenanceKey), "=", revision)
	r, err := n.core.Etcd().Txn(space.Reserve(ctx)).If(unchanged).Then(clientv3.OpPut(maintenanceKey, value)).Commit()
	if err != nil {
		return record(fmt.Errorf("write the maintenance lock, with an unknown outcome: %w", err))
	}
	if !r.Succeeded {
		return errors.New("the maintenance lock has just changed")
	}
	return record(nil)
}
