package replace

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/kinds"
	"github.com/quorate/quorate/node/internal/env"
)

// fallbackLeaseWait is the minimum wait of a restore if the lease TTLs cannot be read from the old data.
const fallbackLeaseWait = time.Minute

// isHoldKey reports whether a key on a lease stands for a lock, a leadership, or items of a queue.
// The locks and elections of etcd's own clients may have any prefix; the last part of their keys is
// the lease ID.
func isHoldKey(key []byte, lease int64) bool {
	return kinds.IsClaim(key) || bytes.HasSuffix(key, fmt.Appendf(nil, "/%x", lease))
}

// leaseFromKey returns the lease that a key names in its last part, as <lease> or <lease>.<n>; 0 if
// there is none. All keys that isHoldKey accepts have this form.
func leaseFromKey(key []byte) int64 {
	name, _, _ := bytes.Cut(key[bytes.LastIndexByte(key, '/')+1:], []byte("."))
	lease, err := strconv.ParseInt(string(name), 16, 64)
	if err != nil {
		return 0
	}
	return lease
}

// LeaseWait reads from the stopped member's data how long a process may still hold something, and the highest
// revision. After peer reset, it reads the retained data. hadData means that the node had data at some earlier time.
func (r *Replacement) LeaseWait(hadData bool) (time.Duration, int64) {
	old, err := memberdir.ReadAtRest(memberdir.Kept{Dir: r.Dir.Member(), Log: r.Dir.ExternalWAL()}, isHoldKey)
	if errors.Is(err, fs.ErrNotExist) && !hadData {
		kept := r.Dir.LastReset()
		if kept == "" {
			return 0, 0
		}
		old, err = memberdir.ReadAtRest(r.Dir.RetainedAt(kept), isHoldKey)
	}
	if r.NoWait {
		return 0, old.Revision
	}
	if err != nil {
		old.Held = max(old.Held, fallbackLeaseWait)
		r.Log.Warn("the old data does not show how long other processes still hold their locks", "waits", old.Held, "err", err)
	}
	return old.Held, old.Revision
}

// PredictLeaseWait predicts LeaseWait, assuming that the holders do not change until the member stops.
func PredictLeaseWait(ctx context.Context, c *clientv3.Client, log *slog.Logger) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, env.StopTimeout)
	defer cancel()
	longest, err := MaxHolderTTL(ctx, c)
	if err != nil {
		log.Warn("the node cannot determine how long other processes still hold their locks", "err", err)
		return max(longest, fallbackLeaseWait)
	}
	return longest
}

// MaxHolderTTL returns the longest TTL of a lease that holds something in a running store.
func MaxHolderTTL(ctx context.Context, c *clientv3.Client) (longest time.Duration, err error) {
	all, err := c.Leases(ctx)
	if err != nil {
		return 0, err
	}
	unseen := map[int64]bool{}
	for _, l := range all.Leases {
		unseen[int64(l.ID)] = true
	}
	for from, more := "\x00", true; more; {
		page, err := c.Get(ctx, from, clientv3.WithFromKey(), clientv3.WithKeysOnly(), clientv3.WithSerializable(), clientv3.WithLimit(10_000))
		if err != nil {
			return longest, err
		}
		for _, kv := range page.Kvs {
			from = string(kv.Key) + "\x00"
			lease := leaseFromKey(kv.Key)                    // a keys-only read does not return the lease
			if !unseen[lease] || !isHoldKey(kv.Key, lease) { // other keys may also end in a number
				continue
			}
			delete(unseen, lease)
			l, err := c.TimeToLive(ctx, clientv3.LeaseID(lease))
			if err != nil {
				return longest, err
			}
			longest = max(longest, time.Duration(l.GrantedTTL)*time.Second)
		}
		more = page.More
	}
	return longest, nil
}
