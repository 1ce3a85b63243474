package space

import (
	"errors"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/problem"
)

// A Disk says whose disk is full. The values are sent to other processes.
type Disk string

// The disks for which a member refuses writes.
const (
	OwnDisk       Disk = "OWN_DISK"
	SoleVoterDisk Disk = "SOLE_VOTER_DISK" // a learner refuses for the only voter
	MajorityDisks Disk = "MAJORITY_DISKS"  // see [QuorumLacksSpace]
)

// Error makes a Disk the sentinel of a refusal. It wraps ErrDiskFull.
func (Disk) Error() string { return ErrDiskFull.Error() }

func (Disk) Unwrap() error { return ErrDiskFull }

// A Refusal is a member's explanation of a write that it has refused for a full disk.
type Refusal struct {
	Disk    Disk
	Why, Do string // empty if the member gave none
}

const refusalDomain = "quorate.space"

// StatusError returns an error that wraps ErrDiskFull as gRPC sends it. Its details have the [Refusal].
func StatusError(err error) error {
	s := status.New(codes.ResourceExhausted, err.Error())
	disk, hasDisk := errors.AsType[Disk](err)
	if p, ok := errors.AsType[*problem.Error](err); ok && hasDisk {
		info := &errdetails.ErrorInfo{Domain: refusalDomain, Reason: string(disk), Metadata: map[string]string{"why": p.Why, "do": p.Do}}
		if detailed, err := s.WithDetails(info); err == nil { // it fails for a path that is not UTF-8
			s = detailed
		}
	}
	return s.Err()
}

// RefusalOf returns the refusal in an error that has arrived over gRPC.
func RefusalOf(err error) (Refusal, bool) {
	var received interface{ GRPCStatus() *status.Status }
	if !errors.As(err, &received) {
		return Refusal{}, false
	}
	for _, detail := range received.GRPCStatus().Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.Domain == refusalDomain {
			return Refusal{Disk: Disk(info.Reason), Why: info.Metadata["why"], Do: info.Metadata["do"]}, true
		}
	}
	return Refusal{Disk: OwnDisk}, strings.HasPrefix(received.GRPCStatus().Message(), DiskRefusal) // the details could not be encoded
}
