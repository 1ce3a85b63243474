package expiry

import (
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/lease"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
)

// etcd commits its backend right after a delete in any bucket, so that readers do not see what was deleted. A lease
// revocation is such a delete. So each one costs two syncs, during which no other entry is applied. A member that lags
// for this reason loses sessions, their leases expire too, and the member never catches up.
//
// The delete can wait for the next regular commit, as a put does. No reader can see the old record: only the write
// transaction reads the lease bucket, and a snapshot commits first. A power failure changes nothing either: the
// applied index is in the same commit, so a restart applies the revocation again.

// BatchRevocations makes revocations wait for the next regular commit. etcd undoes that when it installs a raft
// snapshot. It must then be called again from the apply loop, so that no revocation runs concurrently.
func (e *Expirer) BatchRevocations() {
	if e.private.Lessor == nil {
		return
	}
	e.private.Lessor.SetRangeDeleter(func() lease.TxnDelete {
		deletes := etcdpatch.PendingDeletes(e.srv.Backend()) // before the write lock; see the lock order in embed/DESIGN.md
		return revokeTxn{e.srv.KV().Write(traceutil.TODO()), deletes}
	})
}

// revokeTxn is the transaction that revokes a lease. It holds the write lock until End.
type revokeTxn struct {
	lease.TxnDelete
	deletes *int
}

func (r revokeTxn) End() {
	if r.deletes != nil && *r.deletes == 1 { // only the lease's own record; any other delete needs its commit
		*r.deletes = 0
	}
	r.TxnDelete.End()
}
