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

// A stream that etcd's own client has opened was checked against the old CA. One of the port's was not.
func TestOnlyEarlierStreamsEnd(t *testing.T) {
	var earlier, later body
	closeUntracked([]io.Closer{&earlier, trackedBody{&later}})
	if !earlier.closed || later.closed {
		t.Errorf("closed: the earlier stream %t, the later one %t", earlier.closed, later.closed)
	}
}
