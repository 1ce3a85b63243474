// Package gossip tells a node which other nodes exist, and at which addresses. This information is only a hint and
// decides nothing. No other package imports HashiCorp's gossip library, memberlist.
//
// Most programs need only package node. Later 1.x versions may add exported names to package gossip, but keep the
// existing ones.
package gossip
