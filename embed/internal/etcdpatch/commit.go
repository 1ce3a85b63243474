package etcdpatch

import (
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/storage/backend"
)

// Commit commits the writes that a database has buffered, as etcd's timer does. If there are none, the next write is
// committed at once. Commit reports false if this version of etcd does not allow that.
//
// etcd's exported calls do not fit. KV.Commit waits for all readers, and blocks all writes meanwhile.
// Backend.ForceCommit ends the member if a copy from the leader has just replaced the database.
func Commit(be backend.Backend) bool {
	deletes := PendingDeletes(be)
	if deletes == nil {
		return false
	}
	tx := be.BatchTx()
	tx.LockOutsideApply()
	*deletes++ // Unlock commits after a delete
	tx.Unlock()
	return true
}

// SnapshotSoon makes etcd save a raft snapshot after the next write. etcd allows ForceSnapshot only on the goroutine
// that applies the log. That goroutine calls the database's hook, so the hook is borrowed for one call.
func SnapshotSoon(srv *etcdserver.EtcdServer) {
	be := srv.Backend()
	hook := applyHook(be)
	if hook == nil {
		return
	}
	tx := be.BatchTx()
	tx.LockOutsideApply()
	defer tx.Unlock()
	original := *hook
	*hook = func() {
		*hook = original
		original()
		srv.ForceSnapshot()
	}
}
