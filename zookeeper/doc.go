// Package zookeeper serves ZooKeeper's protocol on an application's etcd client, so that software which is
// built on Curator, kazoo or another of ZooKeeper's clients needs no ZooKeeper.
//
// A program that links a node sets one field, and gives an application the port:
//
//	node.Config{
//		ZooKeeper: zookeeper.Serve,
//		Apps:      []node.App{{Name: "shop", ZooKeeper: 2181}},
//	}
//
// The command peer has that field set. [Import] copies the tree of a running ZooKeeper. docs/zookeeper.md says
// what is offered, and where it differs from ZooKeeper.
//
// # How it works
//
// Znodes are not keys. The store holds a log of the clients' writes. Each node follows that log with one
// watch, and computes the same tree in its memory. So reads are local, and a write never conflicts with
// another. Now and then one node stores the tree, and deletes the log before it. A session lives as long as a
// lease of the store. DESIGN.md has the stored format, the rules, and a guide to the files.
package zookeeper
