package space_test

import (
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/space"
)

func TestRefusalCrossesGRPC(t *testing.T) {
	const why = "5 MiB are free under /a; b"
	sent := space.StatusError(problem.Refuse(space.MajorityDisks, "space-low", "any wording", why, "free some; wait"))
	received := fmt.Errorf("put: %w", status.FromProto(status.Convert(sent).Proto()).Err())
	got, ok := space.RefusalOf(received)
	if !ok || got != (space.Refusal{Disk: space.MajorityDisks, Why: why, Do: "free some; wait"}) || space.Cause(received) != space.ErrDiskFull {
		t.Errorf("got %+v, %v, and the cause %v", got, ok, space.Cause(received))
	}
}

// Details must be UTF-8, which a path need not be.
func TestRefusalWithoutDetails(t *testing.T) {
	sent := space.StatusError(problem.Refuse(space.OwnDisk, "space-low", space.DiskRefusal, "5 MiB are free under /\xff", "free space"))
	if got, ok := space.RefusalOf(sent); !ok || got != (space.Refusal{Disk: space.OwnDisk}) {
		t.Errorf("got %+v, %v", got, ok)
	}
	if _, ok := space.RefusalOf(status.Error(codes.ResourceExhausted, "too many leases")); ok {
		t.Error("another error counts as a full disk")
	}
}
