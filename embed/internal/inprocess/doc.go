// Package inprocess is etcd's API without a network: a client whose calls are function calls.
//
// [NewServer] wraps a running etcd server, and [Server.NewClient] makes clients of it. [Gates] are the checks that each
// call passes; the member's sockets use the same ones. [Calls] are the services behind a client, kept separate so that
// a router can replace them. The invariants are in DESIGN.md.
package inprocess
