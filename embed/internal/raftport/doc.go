// Package raftport is the member's peer port: its listener, the middleware around etcd's handlers, and the timeouts for
// dead connections. It knows the member only through function arguments. The reasons are in DESIGN.md.
package raftport
