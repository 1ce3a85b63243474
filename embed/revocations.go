package embed

import (
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/lease"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
)

// etcd commits its database at once after a delete in any bucket, so that readers do not see what
// was deleted. The end of a lease is such a delete. So each one costs two syncs of the disk, and no
// other entry of the log is applied meanwhile. A member that lags for this reason loses sessions,
// their leases end too, and the member never catches up.
//
// The delete can wait for the next regular commit, as a put does. No reader can see the old record:
// only the write transaction reads the bucket of leases, and a snapshot commits first. A power cut
// changes nothing either: the index of the last applied entry is in the same commit, so the next
// start applies the revocation again.

// batchRevocations makes the ends of leases wait for the next regular commit. etcd undoes that when
// it gets a copy of the data from the leader, so logWatch calls it again at that moment. logWatch
// runs on the goroutine that applies the log, so no lease is ending meanwhile.
func (m *Member) batchRevocations() {
	if !m.serverSet.Load() || m.private.Lessor == nil {
		return
	}
	m.private.Lessor.SetRangeDeleter(func() lease.TxnDelete {
		deletes := etcdpatch.PendingDeletes(m.srv.Backend()) // before the write lock; see the order of locks in DESIGN.md
		return revokeTxn{m.srv.KV().Write(traceutil.TODO()), deletes}
	})
}

// revokeTxn is the transaction in which a lease ends. It holds the write lock until End.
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
