package tenant

import (
	"cmp"
	"context"
	"hash/fnv"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// header returns the header for a response that this package builds itself.
func (ns *Namespace) header(ctx context.Context) (*pb.ResponseHeader, error) {
	resp, err := ns.kv.Range(ctx, &pb.RangeRequest{Key: ns.keyspace.prefix, CountOnly: true, Serializable: true})
	if err != nil {
		return nil, err
	}
	resp.Header.MemberId = ns.memberID()
	return resp.Header, nil
}

// memberID is the ID of this node's port. A node without a member must not use the ID of the member that serves it, or
// a member list would have one ID twice.
func (ns *Namespace) memberID() uint64 {
	return cmp.Or(ns.cfg.MemberID(), syntheticMemberID(ns.cfg.NodeID))
}

func syntheticMemberID(node string) uint64 {
	id := fnv.New64a()
	id.Write([]byte(node))
	return id.Sum64()
}

type clusterService struct {
	pb.UnimplementedClusterServer
	*Namespace
}

// MemberList lists only addresses that the caller can reach, since some clients connect to them next. It lists the
// caller's own endpoint and, for a caller on the network, the matching ports of the other nodes.
func (s clusterService) MemberList(ctx context.Context, _ *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	header, err := s.header(ctx)
	if err != nil {
		return nil, err
	}
	urls, public := []string{s.cfg.SocketURL}, false
	if callerNetwork(ctx) != "unix" && s.cfg.PortURLs != nil {
		urls, public = s.cfg.PortURLs(), s.cfg.Public
	}
	list := &pb.MemberListResponse{Header: header, Members: []*pb.Member{{ID: header.MemberId, Name: s.cfg.NodeName, ClientURLs: urls}}}
	if !public {
		return list, nil
	}
	ports, err := s.part.Ports(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range ports {
		if p.Node != s.cfg.NodeID && p.URL != "" && !slices.Equal(p.URLs(), urls) && p.Kind == s.kind() {
			list.Members = append(list.Members, &pb.Member{ID: p.MemberID, Name: p.Name, ClientURLs: p.URLs()})
		}
	}
	slices.SortFunc(list.Members[1:], func(a, b *pb.Member) int { return cmp.Compare(a.ID, b.ID) })
	return list, nil
}

type maintenanceService struct {
	pb.UnimplementedMaintenanceServer
	*Namespace
}

// Status reports the application's size and quota instead of the database's.
func (s maintenanceService) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	resp, err := s.maintenance.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return nil, err
	}
	used, err := s.quota.used(ctx)
	if err != nil {
		return nil, err
	}
	resp.Header.MemberId, used = s.memberID(), max(used, 1) // etcdctl divides by the size
	return &pb.StatusResponse{
		Header: resp.Header, Version: resp.Version, StorageVersion: resp.StorageVersion, DowngradeInfo: resp.DowngradeInfo,
		Leader: resp.Leader, RaftIndex: resp.RaftIndex, RaftTerm: resp.RaftTerm, RaftAppliedIndex: resp.RaftAppliedIndex,
		DbSize: used, DbSizeInUse: used, DbSizeQuota: s.cfg.Quota,
	}, nil
}

// Alarm reports NOSPACE while the application has no space left for writes. That alarm ends automatically, so clients
// cannot set or clear it.
func (s maintenanceService) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	if r.Action != pb.AlarmRequest_GET {
		return nil, clusterCallError(pb.Maintenance_Alarm_FullMethodName)
	}
	header, err := s.header(ctx)
	if err != nil {
		return nil, err
	}
	resp := &pb.AlarmResponse{Header: header}
	if s.Shortage() != NoShortage && r.Alarm != pb.AlarmType_CORRUPT {
		resp.Alarms = []*pb.AlarmMember{{MemberID: header.MemberId, Alarm: pb.AlarmType_NOSPACE}}
	}
	return resp, nil
}
