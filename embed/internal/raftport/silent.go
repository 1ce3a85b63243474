package raftport

import "time"

// A cut network may drop packets silently. TCP then retries with growing pauses:
// after an outage of one minute, the next retry may take most of another minute.
// etcd ends a stream after five seconds of silence, but sets no limit on its other
// connections. So this package tells the kernel to give up sooner, and the members
// reconnect.
const (
	// keepAliveInterval is how often the other end of a quiet connection gets a
	// keep-alive probe. The remote kernel answers, however busy the remote process
	// is.
	keepAliveInterval = time.Second

	// inboundUserTimeout is how long an incoming connection may go unacknowledged before it
	// is closed. In a healthy cluster, incoming connections carry all raft messages
	// from this member.
	inboundUserTimeout = 3 * time.Second
)
