package embed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/embed/internal/leadership"
	"github.com/quorate/quorate/internal/wait"
)

// The methods in this file change the cluster's member list, for a program that sets
// Config.Governed. Each change is proposed once. If no response arrives, for example
// because the leader was lost, a linearizable read of the list shows the outcome. A nil
// error means that the list has the change. After an error the change may still take
// effect.

// List returns the cluster's member list, sorted by ID. It makes a linearizable read.
func (m *Member) List(ctx context.Context) ([]MemberInfo, error) {
	for {
		l, err := inprocess.CallOnce(ctx, m.caller(), func(ctx context.Context) ([]*membership.Member, error) {
			return m.srv.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		})
		if err == nil {
			return toMemberInfos(l), nil
		}
		if ctx.Err() != nil || !wait.Sleep(m.ctx, inprocess.MinBackoff) { // retry: a new leader may come at any moment
			return nil, fmt.Errorf("read the member list: %w", err)
		}
	}
}

// Admit adds a member as a learner. x holds the raft ID and the name with which the new member will start, and its
// single peer URL.
func (m *Member) Admit(ctx context.Context, x MemberInfo) error {
	urls, err := types.NewURLs(x.PeerURLs)
	if err != nil {
		return fmt.Errorf("parse peer URL: %w", err)
	}
	return m.changeMembership(ctx, "add a learner", func(ctx context.Context) ([]*membership.Member, error) {
		return m.srv.AddMember(ctx, membership.Member{
			ID: types.ID(x.ID), Attributes: membership.Attributes{Name: x.Name},
			RaftAttributes: membership.RaftAttributes{PeerURLs: urls.StringSlice(), IsLearner: true},
		})
	}, func(l []MemberInfo) bool { return findMember(l, x.ID) != nil })
}

// Promote makes a learner a voter. Only the leader can do that, since only it knows how far the learner has caught up.
func (m *Member) Promote(ctx context.Context, id uint64) error {
	return m.changeMembership(ctx, "promote a learner", func(ctx context.Context) ([]*membership.Member, error) {
		return m.srv.PromoteMember(ctx, id)
	}, func(l []MemberInfo) bool { x := findMember(l, id); return x != nil && !x.Learner })
}

// Remove removes a member permanently: its ID is never admitted again.
func (m *Member) Remove(ctx context.Context, id uint64) error {
	return m.changeMembership(ctx, "remove a member", func(ctx context.Context) ([]*membership.Member, error) {
		return m.srv.RemoveMember(ctx, id)
	}, func(l []MemberInfo) bool { return findMember(l, id) == nil })
}

// TransferLeadership transfers leadership to another voter, if this member leads. Meanwhile all members delay new
// writes, for one election timeout at most, so that none is lost.
func (m *Member) TransferLeadership(ctx context.Context, to uint64) error {
	if x := findMember(m.Members(), to); x != nil && !x.Learner && to != uint64(m.srv.MemberID()) {
		m.beginHandover(ctx)
	}
	return m.transferLeadership(ctx, to)
}

// transferLeadership delays no writes. raft makes one attempt and aborts it after an election timeout. The target may
// not know yet that it is a voter, so transferLeadership retries.
func (m *Member) transferLeadership(ctx context.Context, to uint64) error {
	self := uint64(m.srv.MemberID())
	for {
		timedOut, err := inprocess.CallOnce(ctx, m.caller(), func(ctx context.Context) (bool, error) {
			try, cancel := context.WithTimeout(ctx, m.cfg.Election)
			defer cancel()
			err := m.srv.MoveLeader(try, self, to)
			return try.Err() != nil, err
		})
		if err == nil {
			return nil
		}
		if !timedOut || ctx.Err() != nil || m.Status().Leader != self {
			return fmt.Errorf("transfer leadership to %x: %w", to, err)
		}
	}
}

// RequestStepDown asks the member to transfer raft leadership, if it leads and another voter is fit to lead. why is
// logged. RequestStepDown does not wait. It is for a member that is unfit to lead, so it delays no writes, and some may
// fail.
func (m *Member) RequestStepDown(why string) {
	m.transferer.RequestStepDown(leadership.Request{Reason: why})
}

// changeMembership proposes one change. It reserves a third of ctx's time to find out the outcome.
func (m *Member) changeMembership(ctx context.Context, what string,
	propose func(context.Context) ([]*membership.Member, error), done func([]MemberInfo) bool) error {
	try, cancel := ctx, context.CancelFunc(func() {})
	if deadline, ok := ctx.Deadline(); ok {
		try, cancel = context.WithTimeout(ctx, time.Until(deadline)*2/3)
	}
	defer cancel()
	_, err := inprocess.Write(try, m.caller(), propose)
	if err != nil {
		l, lerr := m.List(ctx)
		if lerr != nil {
			return fmt.Errorf("%s: %w", what, errors.Join(err, lerr))
		}
		if !done(l) {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	m.samples.refresh()
	return nil
}

func findMember(l []MemberInfo, id uint64) *MemberInfo {
	if at := slices.IndexFunc(l, func(x MemberInfo) bool { return x.ID == id }); at >= 0 {
		return &l[at]
	}
	return nil
}

// toMemberInfos converts etcd's member list, and sorts it by ID.
func toMemberInfos(l []*membership.Member) []MemberInfo {
	out := make([]MemberInfo, 0, len(l))
	for _, x := range l {
		out = append(out, MemberInfo{ID: uint64(x.ID), Name: x.Name, PeerURLs: slices.Clone(x.PeerURLs), Learner: x.IsLearner})
	}
	slices.SortFunc(out, func(a, b MemberInfo) int { return cmp.Compare(a.ID, b.ID) })
	return out
}
