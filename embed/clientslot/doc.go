// Package clientslot gives a process one etcd client for its whole life, whichever member serves the
// calls.
//
// A [Slot] is empty at first, and calls wait. Later the slot gets an occupant: either the local
// member, or an [Uplink] to the members of other processes. Like package embed, this package does
// not promise a stable API.
package clientslot
