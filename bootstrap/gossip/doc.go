// Package gossip shows which other nodes are there, and at which addresses. It is a hint and
// decides nothing. It is the only importer of memberlist.
//
// The package is importable, with no promise of compatibility.
package gossip
