package etcderr

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/space"
)

// An error is classified the same as a gRPC status, as converted by etcd's client, and when wrapped. TestErrorTable in
// package embed checks the classes against a real server.
func TestClassify(t *testing.T) {
	type answers struct{ noEffect, final, transient, busy, tooLarge bool }
	for want, all := range map[answers][]error{
		{}: {
			rpctypes.ErrGRPCStopped, rpctypes.ErrGRPCCanceled, rpctypes.ErrGRPCDeadlineExceeded, rpctypes.ErrGRPCUnhealthy,
			context.Canceled, context.DeadlineExceeded, errors.New("anything"), status.Error(codes.Unknown, "raft proposal dropped"),
			status.Error(codes.Unavailable, "error reading from server: EOF"), status.Error(codes.Internal, "a panic"), status.Error(codes.Aborted, "cut off"),
		},
		{transient: true}: {
			rpctypes.ErrGRPCTimeout, rpctypes.ErrGRPCTimeoutDueToLeaderFail, rpctypes.ErrGRPCTimeoutDueToConnectionLost,
			rpctypes.ErrGRPCTimeoutWaitAppliedIndex, rpctypes.ErrGRPCNoLeader, rpctypes.ErrGRPCLeaderChanged,
		},
		{final: true}:                     {status.Error(codes.ResourceExhausted, "grpc: trying to send message larger than max (3 vs. 2)")},
		{noEffect: true}:                  {rpctypes.ErrGRPCCompacted, rpctypes.ErrGRPCFutureRev, rpctypes.ErrGRPCCorrupt},
		{noEffect: true, transient: true}: {rpctypes.ErrGRPCNotLeader},
		{noEffect: true, transient: true, busy: true}: {
			rpctypes.ErrGRPCRequestTooManyRequests, status.Error(codes.Unknown, rpctypes.ErrTooManyRequests.Error()),
		},
		{noEffect: true, final: true}: {
			rpctypes.ErrGRPCEmptyKey, rpctypes.ErrGRPCDuplicateKey, rpctypes.ErrGRPCLeaseNotFound, rpctypes.ErrGRPCLeaseExist,
			rpctypes.ErrGRPCLeaseTTLTooLarge,
			rpctypes.ErrGRPCPermissionDenied, rpctypes.ErrGRPCUserEmpty, rpctypes.ErrGRPCInvalidAuthToken,
			rpctypes.ErrGRPCNoSpace, space.ErrQuotaFull, status.Error(codes.ResourceExhausted, space.DiskRefusal),
		},
		{noEffect: true, final: true, tooLarge: true}: {
			rpctypes.ErrGRPCRequestTooLarge, rpctypes.ErrGRPCTooManyOps,
			status.Error(codes.ResourceExhausted, "trying to send message larger than max (3 vs. 2)"),
			status.Error(codes.ResourceExhausted, "grpc: received message larger than max (3 vs. 2)"),
		},
	} {
		for _, sent := range all {
			for _, err := range []error{sent, rpctypes.Error(sent), fmt.Errorf("put: %w", sent), errors.Join(context.Canceled, rpctypes.Error(sent))} {
				if got := (answers{NoEffect(err), Final(err), Transient(err), Busy(err), TooLarge(err)}); got != want {
					t.Errorf("%q means %+v, want %+v", err, got, want)
				}
				if Refused(err) != (want.noEffect && want.final) {
					t.Errorf("%q: refused is %t", err, Refused(err))
				}
			}
		}
	}
	if NoEffect(nil) || Final(nil) || Transient(nil) || Busy(nil) || TooLarge(nil) {
		t.Error("a success is taken for an error")
	}
}
