package inprocess

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// etcd can return "no space" for a write that it has applied. The caller must not mistake that for a rejection.
func TestNoSpaceAfterTheProposal(t *testing.T) {
	withAdmission(t, 0, 0, func(t *testing.T, l *slowLog) {
		_, err := AdmitWrite(t.Context(), &l.gates.Quota, Describe(t.Context(), &pb.PutRequest{Key: []byte("k")}), func(context.Context) (any, error) {
			return nil, rpctypes.ErrGRPCNoSpace
		})
		if !errors.Is(err, errQuotaReached) {
			t.Errorf("the write returned %v", err)
		}
	})
}
