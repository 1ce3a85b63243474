package inprocess

import (
	"cmp"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// ValidateRequest rejects requests that etcd accepts and then crashes on. Once in the log, such a request crashes all
// members, and again at each restart. TestEveryRPC searches for more of them.
func ValidateRequest(s *etcdserver.EtcdServer, req any) error {
	switch r := req.(type) {
	case *pb.StatusRequest:
		if !s.IsMemberExist(s.MemberID()) { // the member has not read its log yet
			return rpctypes.ErrGRPCNoLeader
		}
	case *pb.DowngradeRequest:
		if s.ClusterVersion() == nil {
			return rpctypes.ErrGRPCClusterVersionUnavailable
		}
	case *pb.AlarmRequest:
		return cmp.Or(validateEnum(r.Action), validateEnum(r.Alarm))
	case *pb.AuthRoleGrantPermissionRequest:
		return validateEnum(r.GetPerm().GetPermType())
	case *pb.MemberUpdateRequest:
		if _, err := types.NewURLs(r.PeerURLs); err != nil {
			return rpctypes.ErrGRPCMemberBadURLs
		}
	case *pb.AuthUserAddRequest:
		return validateKeySize("user", r.Name)
	case *pb.AuthRoleAddRequest:
		return validateKeySize("role", r.Name)
	}
	return nil
}

// validateEnum refuses unknown enum values. etcd scans its log when it changes the version of its database, and panics
// at such a value.
func validateEnum(e protoreflect.Enum) error {
	if d := e.Descriptor(); d.Values().ByNumber(e.Number()) == nil {
		return status.Errorf(codes.InvalidArgument, "%d is not a valid %s", e.Number(), d.Name())
	}
	return nil
}

// validateKeySize rejects names that are too long for a bbolt key.
func validateKeySize(what, name string) error {
	if len(name) > bolt.MaxKeySize {
		return status.Errorf(codes.InvalidArgument,
			"the name of this %s is too long: it has %d bytes, and the limit is %d", what, len(name), bolt.MaxKeySize)
	}
	return nil
}
