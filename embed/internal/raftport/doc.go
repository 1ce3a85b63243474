// Package raftport is the port at which other members reach this one: its listener, the handlers that
// wrap etcd's, and the bounds on silent connections. It knows nothing of the member but what it is
// passed. The reasons are in DESIGN.md.
package raftport
