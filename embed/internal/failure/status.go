package failure

import (
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"
)

// ToStatusError converts the error of an etcd client back to what etcd's gRPC server would send.
func ToStatusError(err error) error {
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return status.Error(known.Code(), known.Error())
	}
	if _, ok := status.FromError(err); ok {
		return err
	}
	if errors.Is(err, ErrStopped) {
		return rpctypes.ErrGRPCStopped
	}
	return status.FromContextError(err).Err()
}
