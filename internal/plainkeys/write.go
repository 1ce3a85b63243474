// Package plainkeys reads and writes the keys that belong to no recipe, for peer kv and /v1/keys.
package plainkeys

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/etcderr"
)

// Reserved is the prefix of the recipes' keys. Changing them by hand could give a lock two holders.
const Reserved = "/quorate/"

const (
	minTTL        = 2 * time.Second
	maxTTL        = 100 * 365 * 24 * time.Hour // below etcd's limit for a lease
	revokeTimeout = time.Second
)

// CheckTTL returns an error if a key cannot have that TTL.
func CheckTTL(ttl time.Duration) error {
	switch {
	case ttl < minTTL:
		return fmt.Errorf("a ttl must be at least %v", minTTL)
	case ttl > maxTTL:
		return errors.New("a ttl may be at most 100 years")
	}
	return nil
}

// A Write sets or deletes one key.
type Write struct {
	Key, Value string
	Delete     bool
	TTL        time.Duration // 0 means that the key does not expire
	IfRevision int64         // the mod revision that the key must have; -1 if it must not exist, 0 for no condition
}

// A Result is the outcome of a Write.
type Result struct {
	Applied  bool // the condition held
	Unknown  bool // the write returned an error, but may have been applied
	Revision int64
	Deleted  int64
}

// Apply makes the write, and revokes the lease that an earlier TTL gave the key.
func (w Write) Apply(ctx context.Context, etcd *clientv3.Client) (Result, error) {
	ops, lease, err := w.prepare(ctx, etcd)
	if err != nil {
		return Result{}, err
	}
	var conditions []clientv3.Cmp
	if w.IfRevision != 0 {
		conditions = append(conditions, clientv3.Compare(clientv3.ModRevision(w.Key), "=", max(w.IfRevision, 0)))
	}
	resp, err := etcd.Txn(ctx).If(conditions...).Then(append(ops, markOp(w.Key, lease))...).Commit()
	if err != nil && !etcderr.NoEffect(err) {
		return Result{Unknown: true}, err // the key may have the new lease
	}
	var result Result
	unused := lease
	if err == nil && resp.Succeeded {
		result = Result{Applied: true, Revision: resp.Header.Revision, Deleted: resp.Responses[0].GetResponseDeleteRange().GetDeleted()}
		unused = prevLease(resp.Responses[len(resp.Responses)-1])
	}
	if unused != 0 {
		ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
		defer cancel()
		etcd.Revoke(ctx, unused) // if this fails, the lease expires after its TTL
	}
	return result, err
}

// prepare returns the operations, the key's own first, and the key's new lease or 0.
func (w Write) prepare(ctx context.Context, etcd *clientv3.Client) ([]clientv3.Op, clientv3.LeaseID, error) {
	switch {
	case w.Delete:
		return []clientv3.Op{clientv3.OpDelete(w.Key)}, 0, nil
	case w.TTL == 0:
		return []clientv3.Op{clientv3.OpPut(w.Key, w.Value)}, 0, nil
	}
	lease, err := etcd.Grant(ctx, int64((w.TTL+time.Second-1)/time.Second))
	if err != nil {
		return nil, 0, err
	}
	return []clientv3.Op{clientv3.OpPut(w.Key, w.Value, clientv3.WithLease(lease.ID)), fixedTTLOp(lease.ID, w.TTL)}, lease.ID, nil
}
