package raftport

import "time"

// A network that is cut may swallow packets without a word. TCP then waits
// longer and longer before it tries again, for most of a minute after a minute's
// cut, and etcd, which means to end a stream that was silent for five seconds,
// does not: its dialer is never used. So the kernel is told to give up sooner,
// and the members connect anew.
const (
	// probeEvery is how often the other end of a quiet connection is asked
	// whether it is there. Its kernel answers, however busy the process is.
	probeEvery = time.Second

	// answerSilence bounds what the others get from this member: all that raft
	// says while all is well.
	answerSilence = 3 * time.Second
)
