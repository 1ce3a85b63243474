// Package expiry revokes expired leases in place of etcd's main loop.
//
// A leader that was paused finds all leases expired, although its successor has renewed them. etcd lists them once and
// then revokes sixteen at a time, and each lost revocation takes seconds to time out. If the member leads again
// meanwhile, the rest of the list revokes leases whose holders still work under them. Here a lease is expired only in
// the raft term in which the leader found it so, and the revocation carries that term.
//
// The package also enforces lease marks (package leasemark), and batches the backend commits of revocations.
package expiry
