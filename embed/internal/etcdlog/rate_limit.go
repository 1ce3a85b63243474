package etcdlog

import (
	"sync"
	"time"

	"go.uber.org/zap/zapcore"
)

// recurringWarnings are repeated by etcd, some with every heartbeat, while their cause lasts. A machine that is off for
// a weekend would fill the logs of its peers. Each is logged once an hour per peer, and at debug level in between.
var recurringWarnings = map[string]bool{
	"dropped internal Raft message since sending buffer is full":                     true, // if its network swallows packets
	"timed out waiting for read index response (local node might have slow network)": true,
	"prober detected unhealthy status":                                               true,
	"failed to reach the peer URL":                                                   true,
	"failed to get version":                                                          true,
	"prober found high clock drift":                                                  true, // forever, where no time service runs
}

const recurringInterval = time.Hour

// etcd warns of each request that takes 100 ms. Under overload that is every request, and the warnings would use CPU
// and disk when both are scarce. One is logged per slowRequestInterval.
const (
	slowRequest         = "apply request took too long"
	slowRequestInterval = 10 * time.Second
)

// etcd reconnects ten times a second to a leader that ends each stream, and both sides warn each time. One warning is
// logged per peer and peerInactiveInterval.
const (
	peerInactive         = "peer became inactive (message send to peer failed)"
	peerInactiveInterval = time.Minute
)

// rateLimiter records when each recurring warning was logged. It grows only with the number of members.
type rateLimiter struct {
	mu     sync.Mutex
	logged map[string]time.Time
}

// suppressSlowRequest reports whether e is about a slow request, and another was logged recently. It needs no fields,
// so zap can skip the entry before it looks up the caller.
func (r *rateLimiter) suppressSlowRequest(e zapcore.Entry) bool {
	if e.Message != slowRequest {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return e.Time.Sub(r.logged[slowRequest]) < slowRequestInterval
}

// suppress reports whether e is a recurring warning that was logged recently.
func (r *rateLimiter) suppress(e zapcore.Entry, fields []zapcore.Field) bool {
	interval := recurringInterval
	switch {
	case e.Level != zapcore.WarnLevel:
		return false
	case e.Message == slowRequest:
		interval = slowRequestInterval
	case e.Message == peerInactive:
		interval = peerInactiveInterval
	case !recurringWarnings[e.Message]:
		return false
	}
	kind := e.Message
	for _, f := range fields {
		switch f.Key {
		case "peer-id", "remote-peer-id", "remote-member-id", "remote-peer-endpoint":
			kind += " " + f.String
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if at, ok := r.logged[kind]; ok && e.Time.Sub(at) < interval {
		return true
	}
	if r.logged == nil {
		r.logged = map[string]time.Time{}
	}
	r.logged[kind] = e.Time
	return false
}
