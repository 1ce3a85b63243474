// Package bootstrap gives a node its identity and brings it into a cluster.
//
// The identity is a random node ID, never an address or a host name. The state file in
// the data directory keeps the ID, and everything else that the node must save before
// it may act. A node whose disk was wiped is a new node.
//
// Most programs need only package node, which connects this package to etcd. This package
// knows nothing of etcd. Later versions 1.x only add to its exported names.
package bootstrap
