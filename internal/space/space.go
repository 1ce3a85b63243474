// Package space defines what happens when a disk, the etcd database or an application's quota is nearly full. The rule
// is the same for all three. Writes that add data are refused first. A limited amount of space, the reserve, is kept
// for the writes that help to free space.
//
// A delete needs no reserve, and is never refused for lack of space. But some deletes need other writes first. For
// example, a worker can delete an item from a work queue only after two writes: it must create a lease, and record that
// it has taken the item. The caller marks such writes with [Reserve].
package space

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
)

// The errors for a write that is refused for lack of space. Each wraps etcd's own "no space" error, so programs that
// check for etcd's error recognize these too.
var (
	ErrDiskFull     = fmt.Errorf("the disk of the member that serves this node is nearly full: %w", rpctypes.ErrNoSpace)
	ErrDatabaseFull = fmt.Errorf("the database is full: %w", rpctypes.ErrNoSpace)
	ErrQuotaFull    = fmt.Errorf("the application's quota is exceeded: %w", rpctypes.ErrNoSpace)
)

// DiskRefusal is the beginning of the error text when a write is refused for a full disk. Other nodes recognize a
// refusal without details by it, so it must not change.
const DiskRefusal = "writes are refused because the disk is nearly full"

// Advice is the general advice for a lack of space, where a retry does not help.
const Advice = "make room first: peer status says what is full, and how much to delete"

// Cause classifies err as ErrDiskFull, ErrQuotaFull or ErrDatabaseFull. It returns nil for any other error.
func Cause(err error) error {
	if err == nil {
		return nil
	}
	_, refused := RefusalOf(err)
	switch {
	case errors.Is(err, ErrDiskFull), refused:
		return ErrDiskFull
	case errors.Is(err, ErrQuotaFull):
		return ErrQuotaFull
	case errors.Is(err, rpctypes.ErrNoSpace), errors.Is(err, rpctypes.ErrGRPCNoSpace):
		return ErrDatabaseFull
	}
	return nil
}

// reserveKey is the gRPC metadata key that [Reserve] sets. As metadata, it also reaches a member in another process.
const reserveKey = "quorate-reserve"

// Reserve returns a context whose writes may use the reserve. Use it for writes that free space, or that a process
// needs in order to free space. Such a write must be small, and must not store new data of users.
func Reserve(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, reserveKey, "1")
}

// MayUseReserve reports whether the write's context was marked by [Reserve]. It works on both sides of a call: ctx may
// be the caller's own context, or the context of a gRPC server's handler.
func MayUseReserve(ctx context.Context) bool {
	md, _ := metadata.FromOutgoingContext(ctx)
	return len(md[reserveKey]) > 0 || len(metadata.ValueFromIncomingContext(ctx, reserveKey)) > 0
}
