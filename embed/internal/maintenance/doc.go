// Package maintenance bounds a member's use of disk and memory. It commits the backend, compacts the history,
// defragments the database, purges and preallocates WAL segments, and trims raft's in-memory log.
//
// Each job is a loop of [Maintainer]. Its decisions are made by a policy that reads no clock and does no I/O, and is
// tested without a server.
package maintenance
