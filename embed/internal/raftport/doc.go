// Package raftport is the port at which other members reach this one: its listener, the handlers that
// wrap etcd's, and the timeouts for connections that go silent. The package knows the member only
// through function arguments. The reasons are in DESIGN.md.
package raftport
