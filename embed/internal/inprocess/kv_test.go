package inprocess

import (
	"context"
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/embed/internal/failure"
)

func TestFatalErrorIsNotRejection(t *testing.T) {
	memberCtx, cancel := context.WithCancelCause(t.Context())
	c := Caller{MemberCtx: memberCtx, Leaderships: newLeaderships(memberCtx)}
	dies := func(ctx context.Context) (int, error) {
		cancel(failure.ErrNoSpace)
		<-ctx.Done()
		return 0, ctx.Err()
	}
	if _, err := Write(t.Context(), c, dies); errors.Is(err, rpctypes.ErrNoSpace) || !errors.Is(err, failure.ErrFatal) {
		t.Error("an in-flight write:", err)
	}
	if _, err := Write(t.Context(), c, dies); !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Error("a later write:", err)
	}
}
