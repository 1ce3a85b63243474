package inprocess

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// etcd says "no space" also for a write that it has applied. The caller must not take that for a refusal.
func TestNoSpaceAfterTheProposal(t *testing.T) {
	withAdmission(t, 0, 0, func(t *testing.T, l *slowLog) {
		_, err := AdmitWrite(t.Context(), &l.gates.Quota, Describe(t.Context(), &pb.PutRequest{Key: []byte("k")}), func(context.Context) (any, error) {
			return nil, rpctypes.ErrGRPCNoSpace
		})
		if !errors.Is(err, errQuotaReached) {
			t.Errorf("the write ends with %v", err)
		}
	})
}
