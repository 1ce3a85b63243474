package embed

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/embed/internal/inprocess"
)

func TestSocketWriteFailsOnLeaderChange(t *testing.T) {
	m := newMember(Config{Dir: t.TempDir(), MinFreeBytes: -1})
	defer m.cancel(ErrStopped)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	leads, depose := context.WithCancelCause(m.ctx)
	m.gates = inprocess.NewGates(leads)
	_, err := m.admitUnary(ctx, &pb.PutRequest{}, nil, func(ctx context.Context, _ any) (any, error) {
		depose(rpctypes.ErrGRPCTimeoutDueToLeaderFail)
		<-ctx.Done()
		return nil, ctx.Err()
	})
	if !errors.Is(err, rpctypes.ErrGRPCTimeoutDueToLeaderFail) {
		t.Errorf("got %v, want ErrGRPCTimeoutDueToLeaderFail", err)
	}
}
