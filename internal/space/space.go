// Package space holds the one rule for a full disk, database or quota: writes that add data are refused first, and a
// bounded reserve stays for the writes that free space.
//
// A delete needs no reserve, and always passes. But some deletes need other writes first: a queue's worker must take a
// lease and record that it has an item before it can delete the item. The caller marks such writes with [Reserve].
package space

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
)

// The three refusals. Each wraps etcd's own error, which programs already look for.
var (
	ErrDiskFull     = fmt.Errorf("the disk of the member that serves this node is nearly full: %w", rpctypes.ErrNoSpace)
	ErrDatabaseFull = fmt.Errorf("the database is full: %w", rpctypes.ErrNoSpace)
	ErrQuotaFull    = fmt.Errorf("the application's quota is used up: %w", rpctypes.ErrNoSpace)
)

// DiskRefusal begins the text of a refusal for a full disk. A socket carries only the text of an
// error, so [Cause] looks for these words. Members of all versions use them.
const DiskRefusal = "writes are refused because the disk is nearly full"

// VoterDisk follows DiskRefusal in the text when a learner refuses a write because the only voter's disk is nearly
// full.
const VoterDisk = "it is the disk of the only voter, which stores every write too"

// VotersDisks follows DiskRefusal in the text when too few voters have disk space to form a majority; see
// [MajorityShort].
const VotersDisks = "the voters that have room are no majority, and each voter stores every write"

// Cause classifies err as ErrDiskFull, ErrQuotaFull or ErrDatabaseFull. It returns nil for any other error.
func Cause(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrDiskFull), strings.Contains(err.Error(), "desc = "+DiskRefusal):
		return ErrDiskFull
	case errors.Is(err, ErrQuotaFull):
		return ErrQuotaFull
	case errors.Is(err, rpctypes.ErrNoSpace), errors.Is(err, rpctypes.ErrGRPCNoSpace):
		return ErrDatabaseFull
	}
	return nil
}

// reserveKey is gRPC metadata, so the mark crosses sockets and networks. Older members ignore it.
const reserveKey = "quorate-reserve"

// Reserve returns a context whose writes may use the reserve. Use it for writes that free space, or that a process
// needs in order to free space. Such a write must be small, and must not store new data of users.
func Reserve(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, reserveKey, "1")
}

// MayUseReserve reports whether a write has the mark of [Reserve]. ctx is the caller's own context,
// or that of a gRPC server.
func MayUseReserve(ctx context.Context) bool {
	md, _ := metadata.FromOutgoingContext(ctx)
	return len(md[reserveKey]) > 0 || len(metadata.ValueFromIncomingContext(ctx, reserveKey)) > 0
}
