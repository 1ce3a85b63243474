package recipes

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/session"
)

const (
	maxScannedKeys  = 2000 // keys of one queue after which a listing skips to the next queue
	maxBatchedItems = 100  // a listing reads a queue with more items and consumers on its own, without most values
	queuesPerTxn    = 25
)

// A listedQueue is a queue that a scan of the keys has found.
type listedQueue struct {
	escaped string // its name in keys
	keys    int
	live    int  // keys below q/
	settled int  // dead letters and outcomes
	hasDead bool // also if the scan has skipped keys, since dead letters sort first
}

func (c *Client) queues(ctx context.Context, kind *session.Kind) ([]QueueInfo, error) {
	listed, err := c.scanQueues(ctx, kind.RootPrefix())
	if err != nil {
		return nil, err
	}
	infos := []QueueInfo{}
	var small []*queue
	for _, l := range listed {
		name, ours := session.UnescapeName(l.escaped)
		switch {
		case !ours:
		case l.keys >= maxScannedKeys || l.live > maxBatchedItems:
			info, err := newQueue(c, kind, name).info(ctx)
			if err != nil {
				return nil, err
			}
			infos = append(infos, info)
		case l.live+l.settled > 0:
			small = append(small, newQueue(c, kind, name))
		}
	}
	for batch := range slices.Chunk(small, queuesPerTxn) {
		some, err := c.readSmallQueues(ctx, batch)
		if err != nil {
			return nil, err
		}
		infos = append(infos, some...)
	}
	infos = slices.DeleteFunc(infos, func(q QueueInfo) bool {
		return q.Ready+q.Delayed+q.Held+q.Waiting+q.Taken+q.Dead+q.Outcomes+len(q.Consumers) == 0 && !q.Paused && q.Limits == QueueLimits{}
	})
	slices.SortFunc(infos, func(a, b QueueInfo) int { return strings.Compare(a.Name, b.Name) }) // "a-b/" sorts before "a/"
	return infos, nil
}

// scanQueues finds the queues below prefix and estimates their sizes. It reads no values.
func (c *Client) scanQueues(ctx context.Context, prefix string) (listed []listedQueue, err error) {
	from := prefix // a retry resumes here
	more := true
	count := func(kvs []*mvccpb.KeyValue) bool {
		for _, kv := range kvs {
			escaped, part, _ := strings.Cut(string(kv.Key[len(prefix):]), "/")
			if part == "" {
				continue
			}
			if len(listed) == 0 || listed[len(listed)-1].escaped != escaped {
				listed = append(listed, listedQueue{escaped: escaped})
			}
			l := &listed[len(listed)-1]
			l.keys++
			switch {
			case l.keys >= maxScannedKeys:
				from = clientv3.GetPrefixRangeEnd(prefix + escaped + "/")
				more = true
				return false
			case strings.HasPrefix(part, "q/"):
				l.live++
			case strings.HasPrefix(part, deadPart), strings.HasPrefix(part, outcomePart):
				l.settled++
				l.hasDead = l.hasDead || strings.HasPrefix(part, deadPart)
			}
		}
		from = string(kvs[len(kvs)-1].Key) + "\x00"
		return true
	}
	for more && err == nil {
		more = false
		err = c.engine.Retry(ctx, "list the queues", func(ctx context.Context) error {
			return c.engine.Stream(ctx, from, clientv3.GetPrefixRangeEnd(prefix), count, clientv3.WithKeysOnly())
		})
	}
	return listed, err
}

// readSmallQueues reads several queues in one transaction.
func (c *Client) readSmallQueues(ctx context.Context, queues []*queue) ([]QueueInfo, error) {
	var ops []clientv3.Op
	for _, q := range queues {
		ops = append(ops,
			clientv3.OpGet(q.prefix+"q/", clientv3.WithPrefix()),
			clientv3.OpGet(q.prefix+deadPart, clientv3.WithPrefix(), clientv3.WithCountOnly()),
			clientv3.OpGet(q.prefix+droppedPart),
			clientv3.OpGet(q.prefix+outcomePart, clientv3.WithPrefix(), clientv3.WithCountOnly()))
	}
	var r *clientv3.TxnResponse
	err := c.engine.Retry(ctx, "list the queues", session.WithAttemptTimeout(func(ctx context.Context) (err error) {
		r, err = c.engine.Etcd.Txn(ctx).Then(ops...).Commit()
		return err
	}))
	if err != nil {
		return nil, err
	}
	infos := make([]QueueInfo, len(queues))
	for i, q := range queues {
		b := q.backlogOf(session.RangeKVs(r, 4*i))
		info := infoOf(b, nil)
		info.Name = q.name
		info.Path = q.prefix
		info.Dead = int(r.Responses[4*i+1].GetResponseRange().GetCount())
		info.Outcomes = int(r.Responses[4*i+3].GetResponseRange().GetCount())
		for _, kv := range session.RangeKVs(r, 4*i+2) {
			info.Dropped, _ = strconv.ParseInt(string(kv.Value), 10, 64) // any other value counts as 0
		}
		if b.MaxDependencies > 0 && info.Dead > 0 { // items may wait for dead letters
			info, err = q.info(ctx)
			if err != nil {
				return nil, err
			}
		}
		infos[i] = info
	}
	return infos, nil
}
