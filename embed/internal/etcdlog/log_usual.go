package etcdlog

import (
	"slices"
	"strings"

	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.uber.org/zap/zapcore"
)

// benignMessages lists the warnings and errors that etcd logs about events which are
// normal for an embedded member. They are logged as debug: people stop reading
// a log that warns at every start and stop. A message belongs here only if a
// real fault with the same text is also reported elsewhere.
var benignMessages = map[string]string{
	"Running http and grpc server on single port. This is not recommended for production.": "one unix socket is what we want; its clients are few",
	"simple token is not cryptographically signed":                                         "auth is refused, so no token is ever made",
	"Failed to detect schema version":                                                      "a new database has no term yet",
	"failed to update storage version":                                                     "likewise; etcd tries again after the first snapshot",
	"setting up serving from embedded etcd failed.":                                        "said at every stop; a listener that fails ends the member, through Etcd.Err",
	"stopping insecure grpc server due to error":                                           "said at every stop, since the listener is closed first",
	"stopped insecure grpc server due to error":                                            "likewise",
	"failed to publish local member to cluster through raft":                               "no quorum, which Status says, or a stop",
	"stopped publish because server is stopping":                                           "the node has asked the server to stop",
	"closed TCP streaming connection with remote peer":                                     "said four times of each peer that stops; that it is inactive is said too",
	"lost TCP streaming connection with remote peer":                                       "likewise",
	"failed hash kv request":                                                               "a member that is behind, away, or without a key; hashes are compared again in a minute",
	"Skipped peer's hash":                                                                  "likewise",
	"skipped revision in compaction hash check; was not able to check all peers":           "likewise",
	"snapshotting taking too long to transfer":                                             "it gives way to writes; one that fails is a problem that Status has",
	"waiting for ReadIndex response took too long, retrying":                               "said twice a second while there is no leader, which Status says",
	"ignored out-of-date read index response; local node read indexes queueing up and waiting to be in sync with leader": "the answer to a question that was asked again, as above",
	"failed to receive lease keepalive request from gRPC stream":                                                         "a guest is sent to the leader, or has gone; it renews elsewhere or loses its lease",
	"request stats":                         "a slow request over gRPC; the server says itself that it took too long",
	"failed to find remote peer in cluster": "said by a member that stops, of those it has just let go",
}

// pendingConfChangeSuffix is the end of a raft warning whose beginning varies. raft logs it
// when a starting member's first election is due before its first entries are
// applied. If that state lasts, there is no quorum, and Status reports it.
const pendingConfChangeSuffix = " since there are still pending configuration changes to apply"

// waitedForLeader reports whether a slow request only waited for a leader, as reads do during the first
// election. If the wait lasts, there is no quorum, and Status reports it.
func waitedForLeader(e zapcore.Entry, fields []zapcore.Field) bool {
	return e.Message == slowRequest && slices.ContainsFunc(fields, func(f zapcore.Field) bool {
		err, ok := f.Interface.(error)
		return f.Key == "error" && ok && err.Error() == etcderrors.ErrLeaderChanged.Error()
	})
}

// effectiveLevel returns the level at which a message is logged.
func effectiveLevel(e zapcore.Entry) zapcore.Level {
	_, ok := benignMessages[e.Message]
	if (ok || strings.HasSuffix(e.Message, pendingConfChangeSuffix)) && (e.Level == zapcore.WarnLevel || e.Level == zapcore.ErrorLevel) {
		return zapcore.DebugLevel
	}
	return e.Level
}
