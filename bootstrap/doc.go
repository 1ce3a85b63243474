// Package bootstrap gives a node its identity and brings it into a cluster.
//
// The identity is a random node ID, never an address or a host name. The state file in
// the data directory keeps the ID, and everything else that the node must save before
// it may act. A node whose disk was wiped is a new node.
//
// The package is importable, with no promise of compatibility. It knows nothing of
// etcd; package node connects this package to etcd.
package bootstrap
