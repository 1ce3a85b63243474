package embed

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/problem"
)

// governedCluster is etcd's cluster service when only the program may change the member
// list; see Config.Governed. etcd's clients may read the list and ask for removals.
type governedCluster struct {
	pb.ClusterClient
	m *Member
}

func (g governedCluster) MemberRemove(ctx context.Context, in *pb.MemberRemoveRequest, _ ...grpc.CallOption) (*pb.MemberRemoveResponse, error) {
	return g.m.requestRemoval(ctx, in)
}

// requestRemoval passes the removal to Config.Governed, and responds as etcd would.
func (m *Member) requestRemoval(ctx context.Context, in *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error) {
	return inprocess.CallOnce(ctx, m.caller(), func(ctx context.Context) (*pb.MemberRemoveResponse, error) {
		if err := m.cfg.Governed(ctx, in.GetID()); err != nil {
			return nil, err
		}
		srv := m.gates.Quota.Srv.Load() // not m.srv: the socket starts serving shortly before m.srv is set
		if srv == nil {
			return nil, rpctypes.ErrGRPCNoLeader
		}
		l, err := v3rpc.NewClusterServer(srv).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		if err != nil {
			return nil, err
		}
		return &pb.MemberRemoveResponse{Header: l.GetHeader(), Members: l.GetMembers()}, nil
	})
}

func (governedCluster) MemberAdd(context.Context, *pb.MemberAddRequest, ...grpc.CallOption) (*pb.MemberAddResponse, error) {
	return nil, errGoverned(&pb.MemberAddRequest{})
}

func (governedCluster) MemberUpdate(context.Context, *pb.MemberUpdateRequest, ...grpc.CallOption) (*pb.MemberUpdateResponse, error) {
	return nil, errGoverned(&pb.MemberUpdateRequest{})
}

func (governedCluster) MemberPromote(context.Context, *pb.MemberPromoteRequest, ...grpc.CallOption) (*pb.MemberPromoteResponse, error) {
	return nil, errGoverned(&pb.MemberPromoteRequest{})
}

// errGoverned returns the refusal of a request that changes the members, or nil for
// other requests.
func errGoverned(req any) error {
	refused := func(what, do string) error {
		return problem.Refuse(ErrGoverned, "members-governed", what, "the nodes manage their membership themselves", do)
	}
	switch req.(type) {
	case *pb.MemberAddRequest:
		return refused("members cannot be added manually", "start the new machine with the configuration of the others: it joins automatically")
	case *pb.MemberPromoteRequest:
		return refused("a learner cannot be promoted manually",
			"wait: a learner becomes a voter as soon as the cluster needs one; peer member ls shows the roles")
	case *pb.MemberUpdateRequest:
		return refused("a member's address cannot be changed manually", "restart the node on the machine whose address changed: it announces its new address")
	}
	return nil
}
