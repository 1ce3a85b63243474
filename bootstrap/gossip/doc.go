// Package gossip shows which other nodes exist, and at which addresses. Its information is
// only a hint and decides nothing. No other package imports memberlist.
//
// The package is importable, with no promise of compatibility.
package gossip
