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

// Version 1.5 sends and reads only this text.
func TestRefusalOfFormerVersion(t *testing.T) {
	const text = "writes are refused because the disk is nearly full: " +
		"the voters that have room are no majority, and each voter stores every write; free space"
	sent := space.StatusError(problem.Refuse(space.MajorityDisks, "leader-space-low", space.DiskRefusal, space.VotersDisks, "free space"))
	if s := status.Convert(sent); s.Message() != text || s.Code() != codes.ResourceExhausted {
		t.Errorf("sent %v", sent)
	}
	if got, ok := space.RefusalOf(status.Error(codes.ResourceExhausted, text)); !ok || got.Disk != space.MajorityDisks || got.Do != "free space" {
		t.Errorf("got %+v, %v", got, ok)
	}
	if _, ok := space.RefusalOf(status.Error(codes.ResourceExhausted, "too many leases")); ok {
		t.Error("another error counts as a full disk")
	}
}
