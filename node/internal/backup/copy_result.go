package backup

import (
	"context"
	"slices"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Copies are judged by their result: how long a write has gone uncopied. That covers every reason for which
// the copier does nothing, also those that it cannot see itself.
//
// copiedKey has the revision of the newest snapshot that a node has copied. To put it is a write too, and an idle
// cluster must come to rest. So a mark that directly follows its snapshot counts as copied. No mark makes a
// snapshot due: see embed.Member.LastChange.
const copiedKey = "/quorate/v1/sys/copied"

// A mark is copiedKey as it was read. It is zero if there is none.
type mark struct{ copied, at int64 }

func markOf(kv *mvccpb.KeyValue) mark {
	copied, err := strconv.ParseInt(string(kv.Value), 10, 64)
	if err != nil || copied >= kv.ModRevision { // no node of this cluster has written that
		copied = 0
	}
	return mark{copied, kv.ModRevision}
}

// covers returns the revision up to which no write needs a copy.
func (m mark) covers() int64 {
	if m.at == m.copied+1 {
		return m.at
	}
	return m.copied
}

// putMark tells the other members that this revision is copied. After a failure the next look tries again.
func (n *Backup) putMark(ctx context.Context, was mark, copied int64) {
	ctx, cancel := context.WithTimeout(ctx, othersWait)
	defer cancel()
	_, _ = n.Etcd().Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(copiedKey), "=", was.at)).Then(clientv3.OpPut(copiedKey, strconv.FormatInt(copied, 10))).Commit()
}

// A backlog has the times at which this node saw revisions that are not copied yet, oldest first. Its times
// are those of the monotonic clock, so a wrong clock changes nothing.
type backlog []observation

type observation struct {
	revision int64
	at       time.Time
}

// A backlog has observationsEach entries for each time between two snapshots, and at most observationsMost.
const (
	observationsEach = 16
	observationsMost = 256
)

// note returns the backlog of a member that has that revision now. It does not change b, which Status may read.
func (b backlog) note(revision, copied int64, now time.Time, each time.Duration) backlog {
	for len(b) > 0 && b[0].revision <= copied {
		b = b[1:]
	}
	last := observation{revision: max(copied, 1)} // an empty store has revision 1
	if len(b) > 0 {
		last = b[len(b)-1]
	}
	if revision <= last.revision || now.Sub(last.at) < each/observationsEach || len(b) == observationsMost {
		return b
	}
	return append(slices.Clip(b), observation{revision, now})
}

// age returns for how long the oldest write has gone uncopied, at least.
func (b backlog) age(now time.Time) time.Duration {
	if len(b) == 0 {
		return 0
	}
	return now.Sub(b[0].at)
}
