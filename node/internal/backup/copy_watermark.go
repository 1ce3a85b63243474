package backup

import (
	"context"
	"slices"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// copiedKey holds the watermark: the revision of the newest snapshot that any node has copied. Nodes monitor how long
// writes stay above it, which detects every kind of stalled copier, even one that notices nothing itself.
//
// Updating the watermark is a write too, and an idle cluster must quiesce. So a watermark that directly follows its
// snapshot counts as copied, and none makes a snapshot due: see embed.Member.LastChange.
const copiedKey = "/quorate/v1/sys/copied"

// A watermark is the decoded copiedKey. It is zero if there is none.
type watermark struct{ copied, modRevision int64 }

func parseWatermark(kv *mvccpb.KeyValue) watermark {
	copied, err := strconv.ParseInt(string(kv.Value), 10, 64)
	if err != nil || copied >= kv.ModRevision { // no node of this cluster has written that
		copied = 0
	}
	return watermark{copied, kv.ModRevision}
}

// coveredRevision returns the revision up to which no write needs a copy.
func (m watermark) coveredRevision() int64 {
	if m.modRevision == m.copied+1 {
		return m.modRevision
	}
	return m.copied
}

// putWatermark publishes that this revision is copied. After a failure the next poll retries.
func (b *Backup) putWatermark(ctx context.Context, prev watermark, copied int64) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	unchanged := clientv3.Compare(clientv3.ModRevision(copiedKey), "=", prev.modRevision)
	_, _ = b.Etcd().Txn(ctx).If(unchanged).Then(clientv3.OpPut(copiedKey, strconv.FormatInt(copied, 10))).Commit()
}

// A backlog has the times at which this node saw revisions that are not copied yet, oldest first. Its times
// are those of the monotonic clock, so a wrong clock changes nothing.
type backlog []observation

type observation struct {
	revision int64
	at       time.Time
}

// The sampling rate and the size limit of a backlog.
const (
	observationsPerInterval = 16
	maxObservations         = 256
)

// observe returns the backlog of a member that has that revision now. It does not change b, which Status may read.
func (b backlog) observe(revision, copied int64, now time.Time, interval time.Duration) backlog {
	for len(b) > 0 && b[0].revision <= copied {
		b = b[1:]
	}
	last := observation{revision: max(copied, 1)} // an empty store has revision 1
	if len(b) > 0 {
		last = b[len(b)-1]
	}
	if revision <= last.revision || now.Sub(last.at) < interval/observationsPerInterval || len(b) == maxObservations {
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
