package appwall

import (
	"context"
	"hash/fnv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/peer"
)

// header returns the header for an answer that this package builds itself.
func (w *World) header(ctx context.Context) (*pb.ResponseHeader, error) {
	a, err := w.kv.Range(ctx, &pb.RangeRequest{Key: w.wall.prefix, CountOnly: true, Serializable: true})
	return a.GetHeader(), err
}

type clusterService struct {
	pb.UnimplementedClusterServer
	*World
}

// MemberList lists only addresses that the caller can reach, since some clients connect to them next.
// It lists the caller's own endpoint and, for a caller on the network, the ports of the other nodes.
func (s clusterService) MemberList(ctx context.Context, _ *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	header, err := s.header(ctx)
	if err != nil {
		return nil, err
	}
	url := s.cfg.SocketURL
	if p, ok := peer.FromContext(ctx); ok && p.LocalAddr.Network() != "unix" && s.cfg.PortURL != nil {
		url = s.cfg.PortURL()
	}
	list := &pb.MemberListResponse{Header: header, Members: []*pb.Member{{ID: header.MemberId, Name: s.cfg.NodeName, ClientURLs: []string{url}}}}
	if !strings.HasPrefix(url, "https:") {
		return list, nil
	}
	ports := s.part.note("port/")
	all, err := s.kv.Range(ctx, &pb.RangeRequest{Key: ports, RangeEnd: after(ports), Serializable: true})
	if err != nil {
		return nil, err
	}
	for _, kv := range all.Kvs {
		if node := string(kv.Key[len(ports):]); node != s.cfg.NodeID && string(kv.Value) != url {
			id := fnv.New64a()
			id.Write([]byte(node))
			list.Members = append(list.Members, &pb.Member{ID: id.Sum64(), Name: node, ClientURLs: []string{string(kv.Value)}})
		}
	}
	return list, nil
}

type maintenanceService struct {
	pb.UnimplementedMaintenanceServer
	*World
}

// Status reports the application's size and quota instead of the database's.
func (s maintenanceService) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	a, err := s.maintenance.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return nil, err
	}
	used, err := s.quota.used(ctx)
	if err != nil {
		return nil, err
	}
	return &pb.StatusResponse{
		Header: a.Header, Version: a.Version, StorageVersion: a.StorageVersion, DowngradeInfo: a.DowngradeInfo,
		Leader: a.Leader, RaftIndex: a.RaftIndex, RaftTerm: a.RaftTerm, RaftAppliedIndex: a.RaftAppliedIndex,
		DbSize: used, DbSizeInUse: used, DbSizeQuota: s.cfg.Quota,
	}, nil
}

// Alarm reports NOSPACE while the application has no space left for writes. That alarm ends
// automatically, so clients cannot set or clear it.
func (s maintenanceService) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	if r.Action != pb.AlarmRequest_GET {
		return nil, refusal(pb.Maintenance_Alarm_FullMethodName)
	}
	header, err := s.header(ctx)
	if err != nil {
		return nil, err
	}
	a := &pb.AlarmResponse{Header: header}
	if s.Shortage() != NoShortage && r.Alarm != pb.AlarmType_CORRUPT {
		a.Alarms = []*pb.AlarmMember{{MemberID: header.MemberId, Alarm: pb.AlarmType_NOSPACE}}
	}
	return a, nil
}

// authService answers like an etcd server that has no users. Clients that have a password then continue
// without authentication.
type authService struct {
	pb.UnimplementedAuthServer
	*World
}

func (s authService) AuthStatus(ctx context.Context, _ *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	header, err := s.header(ctx)
	return &pb.AuthStatusResponse{Header: header}, err
}

func (authService) Authenticate(context.Context, *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return nil, rpctypes.ErrGRPCAuthNotEnabled
}
