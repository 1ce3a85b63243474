package etcdlog

import (
	"sync"
	"time"

	"go.uber.org/zap/zapcore"
)

// lasting are warnings that etcd repeats, some with every heartbeat, for as long as
// their cause lasts. A machine that is off for a weekend would cause enough
// warnings to fill the logs of the other members. Each warning is logged once an
// hour for each other member, and at debug level in between.
var lasting = map[string]bool{
	"dropped internal Raft message since sending buffer is full":                     true, // if its network swallows packets
	"timed out waiting for read index response (local node might have slow network)": true,
	"prober detected unhealthy status":                                               true,
	"failed to reach the peer URL":                                                   true,
	"failed to get version":                                                          true,
	"prober found high clock drift":                                                  true, // for ever, where no time service runs
}

const lastingAgain = time.Hour

// repeats records when each lasting warning was logged. Its size grows only
// with the number of members.
type repeats struct {
	mu     sync.Mutex
	logged map[string]time.Time
}

// again says whether a warning is a lasting one that was logged recently.
func (r *repeats) again(e zapcore.Entry, fields []zapcore.Field) bool {
	if e.Level != zapcore.WarnLevel || !lasting[e.Message] {
		return false
	}
	kind := e.Message
	for _, f := range fields {
		switch f.Key {
		case "remote-peer-id", "remote-member-id", "remote-peer-endpoint":
			kind += " " + f.String
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if at, ok := r.logged[kind]; ok && e.Time.Sub(at) < lastingAgain {
		return true
	}
	if r.logged == nil {
		r.logged = map[string]time.Time{}
	}
	r.logged[kind] = e.Time
	return false
}
