package plainkeys

import (
	"crypto/sha256"
	"encoding/hex"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/leasemark"
)

// A key with a TTL has its own lease, which the next write of that key revokes. But a key's lease may also be the
// session of an etcd client, with locks on it. So a mark, an empty key on the same lease, identifies the leases that
// were granted here. Only those are ever revoked.

// markOp returns the operation that moves the mark of key to lease, or deletes it if lease is 0.
func markOp(key string, lease clientv3.LeaseID) clientv3.Op {
	sum := sha256.Sum256([]byte(key))
	at := Reserved + "v1/ttl/" + hex.EncodeToString(sum[:16])
	if lease == 0 {
		return clientv3.OpDelete(at, clientv3.WithPrevKV())
	}
	return clientv3.OpPut(at, "", clientv3.WithLease(lease), clientv3.WithPrevKV())
}

// fixedTTLOp returns the operation that keeps a leader change from extending the lease.
func fixedTTLOp(lease clientv3.LeaseID, ttl time.Duration) clientv3.Op {
	m := leasemark.Mark{Lease: int64(lease), TTL: ttl, Fixed: true}
	return clientv3.OpPut(m.Key(), m.Value(), clientv3.WithLease(lease))
}

// prevLease returns the lease that the mark had before its operation, or 0.
func prevLease(r *etcdserverpb.ResponseOp) clientv3.LeaseID {
	if prev := r.GetResponseDeleteRange().GetPrevKvs(); len(prev) > 0 {
		return clientv3.LeaseID(prev[0].Lease)
	}
	return clientv3.LeaseID(r.GetResponsePut().GetPrevKv().GetLease())
}
