// Package gossip shows which other nodes exist, and at which addresses. Its information is
// only a hint and decides nothing. No other package imports memberlist.
//
// Most programs need only package node. Later versions 1.x only add to the exported names here.
package gossip
