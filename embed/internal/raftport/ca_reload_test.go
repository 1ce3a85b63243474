package raftport

import (
	"io"
	"testing"
)

type body struct {
	io.Reader
	closed bool
}

func (b *body) Close() error {
	b.closed = true
	return nil
}

// Only streams that etcd's own client opened are closed, since only they were verified against the old CA.
func TestOnlyEarlierStreamsEnd(t *testing.T) {
	var earlier, later body
	closeUntracked([]io.Closer{&earlier, trackedBody{&later}})
	if !earlier.closed || later.closed {
		t.Errorf("closed: the earlier stream %t, the later one %t", earlier.closed, later.closed)
	}
}
