// Package clientslot gives a process one etcd client for its whole life, whoever serves it.
//
// A [Slot] is empty at first, and calls wait. Then the member of this process takes it, or an [Uplink]
// to the members of other processes. Like package embed, this one promises no compatibility.
package clientslot
