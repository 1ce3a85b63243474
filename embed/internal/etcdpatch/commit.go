package etcdpatch

import (
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/storage/backend"
)

// Commit commits the writes that a database has buffered, as etcd's timer does. If there are none, the next write is
// committed at once. Commit reports false if this version of etcd does not allow that.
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

// ForceCommit commits the server's database, even if it has no buffered writes. The caller must keep the server from
// stopping meanwhile, as GoAttach does.
//
// Only the apply loop may call etcd's KV.Commit. On any other goroutine it can deadlock: it waits for a running write,
// and blocks new readers meanwhile. The write waits for the watchers' lock. A watch progress request holds that lock,
// and is one of the blocked readers.
func ForceCommit(srv *etcdserver.EtcdServer) { WithDatabase(srv, backend.Backend.ForceCommit) }

// WithDatabase calls f with the server's database. No raft snapshot replaces and closes that database until f returns.
// So f may commit, which on a closed database would kill the member. f must not call the server's Backend.
func WithDatabase(srv *etcdserver.EtcdServer, f func(backend.Backend)) {
	d := DatabaseOf(srv)
	if d == nil {
		f(srv.Backend())
		return
	}
	d.mu.RLock()
	defer d.mu.RUnlock()
	f(*d.be)
}

// ScheduleSnapshot makes etcd save a raft snapshot after the next write. etcd allows ForceSnapshot only in the apply
// loop. That loop calls the database's hook, so the hook is borrowed for one call.
func ScheduleSnapshot(srv *etcdserver.EtcdServer) {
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
