package etcdlog

import (
	"slices"
	"strings"

	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.uber.org/zap/zapcore"
)

// benignMessages are etcd's warnings and errors about events that are normal for an embedded member. They are logged at
// debug level: people stop reading a log that warns at every start and stop. A message belongs here only if a real
// fault with the same text is also reported elsewhere.
var benignMessages = map[string]bool{
	// One Unix socket is intended, and has few clients.
	"Running http and grpc server on single port. This is not recommended for production.": true,
	// Only Linux reports it, and the node checks its descriptors itself.
	"failed to get file descriptor usage": true,
	// Auth is disabled, so no token is ever issued.
	"simple token is not cryptographically signed": true,
	// A new database has no term yet. etcd retries after the first snapshot.
	"Failed to detect schema version":  true,
	"failed to update storage version": true,
	// Logged at every stop, since the listener is closed first. A failed listener stops the member through Etcd.Err.
	"setting up serving from embedded etcd failed.": true,
	"stopping insecure grpc server due to error":    true,
	"stopped insecure grpc server due to error":     true,
	// The server is stopping, or there is no quorum, which Status reports.
	"failed to publish local member to cluster through raft": true,
	"stopped publish because server is stopping":             true,
	// Logged four times for each peer that stops. etcd also logs that the peer is inactive.
	"closed TCP streaming connection with remote peer": true,
	"lost TCP streaming connection with remote peer":   true,
	// A member is lagging, unreachable or has no keys. Hashes are compared again in a minute.
	"failed hash kv request": true,
	"Skipped peer's hash":    true,
	"skipped revision in compaction hash check; was not able to check all peers": true,
	// Snapshots are throttled in favour of writes. Status reports one that fails.
	"snapshotting taking too long to transfer": true,
	// Logged twice a second while there is no leader, which Status reports.
	"waiting for ReadIndex response took too long, retrying": true,
	// The response to such a retried request.
	"ignored out-of-date read index response; local node read indexes queueing up and waiting to be in sync with leader": true,
	// A proxy node was redirected to the leader, or has gone. It renews elsewhere or loses its lease.
	"failed to receive lease keepalive request from gRPC stream": true,
	// A slow gRPC request, which the server logs separately.
	"request stats": true,
	// Logged by a stopping member about the peers that it has just removed.
	"failed to find remote peer in cluster": true,
}

// pendingConfChangeSuffix is the end of a raft warning whose beginning varies. raft logs it when a starting member's
// first election is due before its first entries are applied. If that state lasts, there is no quorum, and Status
// reports it.
const pendingConfChangeSuffix = " since there are still pending configuration changes to apply"

// waitedForLeader reports whether a slow request only waited for a leader, as reads do during the first
// election. If the wait lasts, there is no quorum, and Status reports it.
func waitedForLeader(e zapcore.Entry, fields []zapcore.Field) bool {
	return e.Message == slowRequest && slices.ContainsFunc(fields, func(f zapcore.Field) bool {
		err, ok := f.Interface.(error)
		return f.Key == "error" && ok && err.Error() == etcderrors.ErrLeaderChanged.Error()
	})
}

func effectiveLevel(e zapcore.Entry) zapcore.Level {
	benign := benignMessages[e.Message] || strings.HasSuffix(e.Message, pendingConfChangeSuffix)
	if benign && (e.Level == zapcore.WarnLevel || e.Level == zapcore.ErrorLevel) {
		return zapcore.DebugLevel
	}
	return e.Level
}
