package etcderr

import (
	"errors"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/space"
)

// A class is a set of flags for the error of one attempt. An earlier attempt may still have taken effect.
type class uint8

const (
	noEffect  class = 1 << iota // the write has not happened, and never will
	final                       // a retry is useless until the request, the permissions or the free space change
	transient                   // the cause goes away by itself, so the same member may soon answer

	unknown class = 0 // the write may have happened, or may still happen
	refused       = noEffect | final
)

// table has the meanings of those etcd errors that cannot be classified by their gRPC code. The map's key is the
// error's text alone, without the code, since etcd sends "too many requests" with a wrong code. The comments below name
// the function or type in etcd's server that returns each error, such as checkTxn.
var table = map[string]class{
	// processInternalRaftRequestOnce returns this error before it proposes the write. Quorate's own admission control
	// returns the same error, also before the write is proposed.
	rpctypes.ErrorDesc(rpctypes.ErrTooManyRequests): noEffect | transient,
	// Only requests that must run on the leader get this error, and they get it before they do anything.
	rpctypes.ErrorDesc(rpctypes.ErrNotLeader): noEffect | transient,

	// parseProposeCtxErr returns these errors when the member has stopped waiting for a proposal. The proposal may
	// still be in the raft log.
	rpctypes.ErrorDesc(rpctypes.ErrTimeout):                    unknown | transient,
	rpctypes.ErrorDesc(rpctypes.ErrTimeoutDueToLeaderFail):     unknown | transient,
	rpctypes.ErrorDesc(rpctypes.ErrTimeoutDueToConnectionLost): unknown | transient,
	// The next three errors may interrupt a call that is already under way, so the call may have taken effect. An
	// example is a lease renewal that was forwarded to the leader.
	rpctypes.ErrorDesc(rpctypes.ErrNoLeader):                unknown | transient,
	rpctypes.ErrorDesc(rpctypes.ErrLeaderChanged):           unknown | transient,
	rpctypes.ErrorDesc(rpctypes.ErrTimeoutWaitAppliedIndex): unknown | transient,

	// etcd's checkTxn returns these errors before the transaction's first write. They are not marked "final": a caller
	// that starts over will read at another revision, and may then succeed.
	rpctypes.ErrorDesc(rpctypes.ErrCompacted): noEffect,
	rpctypes.ErrorDesc(rpctypes.ErrFutureRev): noEffect,
	// While etcd's corruption alarm is raised, applierV3Corrupt returns this error and executes nothing. The error is
	// not final, because a Quorate node clears the alarm once the corrupt member is replaced.
	rpctypes.ErrorDesc(rpctypes.ErrCorrupt): noEffect,
	// etcd's lessor (its lease manager) checks the TTL before it creates the lease.
	rpctypes.ErrorDesc(rpctypes.ErrLeaseTTLTooLarge): refused,
}

// classify returns unknown for an error that it does not recognize.
func classify(err error) class {
	if err == nil {
		return unknown
	}
	code, text := statusOf(err)
	if m, ok := table[text]; ok {
		return m
	}
	switch {
	case space.Cause(err) != nil:
		// "No space" is classified as a refusal. On a plain etcd server, that is wrong for the one write that reaches
		// the quota. etcd's quotaApplierV3 applies this write and still answers "no space". A client cannot distinguish
		// that answer from a real refusal. On a Quorate member the classification is always correct, because the member
		// reports an unknown outcome for this write.
		return refused
	case CodecFailed(err):
		return unknown | final // a server has the same text for a response that it cannot encode
	case strings.HasPrefix(text, responseTooLarge):
		return unknown | final
	}
	switch code {
	case codes.InvalidArgument, codes.NotFound, codes.AlreadyExists, codes.PermissionDenied,
		codes.Unauthenticated, codes.FailedPrecondition, codes.ResourceExhausted, codes.Unimplemented:
		return refused // etcd makes these checks before it proposes a request, or before it applies any part of it
	}
	return unknown
}

// responseTooLarge is the prefix of a gRPC error message. It means that the server has executed the request, but the
// answer is too large to send.
const responseTooLarge = "grpc: trying to send message larger than max"

// statusOf returns the gRPC code and the text of the server's error that err wraps. That error has one of two types:
// etcd's client converts the errors that it knows to rpctypes.EtcdError, and all others stay gRPC status errors.
func statusOf(err error) (codes.Code, string) {
	if e, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return e.Code(), e.Error()
	}
	if e, ok := errors.AsType[statusError](err); ok {
		return e.GRPCStatus().Code(), e.GRPCStatus().Message()
	}
	return codes.Unknown, ""
}

type statusError interface {
	error
	GRPCStatus() *status.Status
}

// NoEffect reports whether a write that ended with err has not happened, and never will. After any other
// error, only a write that is safe to repeat may be sent again.
func NoEffect(err error) bool { return classify(err)&noEffect != 0 }

// Final reports whether a retry after err is useless. A write may have taken effect even so. For writes, use [Refused],
// which also checks that the write had no effect.
func Final(err error) bool { return classify(err)&final != 0 }

// Refused reports whether a write has had no effect, and a retry is useless.
func Refused(err error) bool { return classify(err)&refused == refused }

// Transient reports whether the cause of err goes away by itself, so that a read may be repeated on the same member.
func Transient(err error) bool { return classify(err)&transient != 0 }

// Code returns the gRPC code of the answer that err wraps, or codes.Unknown.
func Code(err error) codes.Code {
	code, _ := statusOf(err)
	return code
}

// Busy reports whether err wraps the refusal of an overloaded cluster.
func Busy(err error) bool {
	_, text := statusOf(err)
	return text == rpctypes.ErrTooManyRequests.Error() || errors.Is(err, rpctypes.ErrTooManyRequests)
}

// Corrupt reports whether err wraps a refusal by etcd's alarm for corrupt data.
func Corrupt(err error) bool {
	_, text := statusOf(err)
	return text == rpctypes.ErrCorrupt.Error()
}

// TooLarge reports whether the server or gRPC refused a request for its size.
//
// gRPC uses the same error text for an answer that exceeds the client's limit, so TooLarge is true then too. That
// happens only if a program sets MaxCallRecvMsgSize on its etcd client.
func TooLarge(err error) bool {
	if err == nil {
		return false
	}
	_, text := statusOf(err)
	refusedByEtcd := text == rpctypes.ErrRequestTooLarge.Error() || text == rpctypes.ErrTooManyOps.Error()
	refusedByGRPC := strings.Contains(err.Error(), "larger than max") && !strings.Contains(err.Error(), responseTooLarge)
	return refusedByEtcd || refusedByGRPC
}

// CodecFailed reports whether gRPC could not encode or decode a message. The usual cause is a codec that the program
// has registered under the name "proto".
func CodecFailed(err error) bool {
	code, text := statusOf(err)
	return code == codes.Internal && (strings.HasPrefix(text, "grpc: error while marshaling") || strings.HasPrefix(text, "grpc: failed to unmarshal"))
}
