package nodetest

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/extent"
	"github.com/quorate/quorate/node"
)

// Only raft is cut, so the other members serve the process, and its own member stays behind.
func TestClusterSnapshotOfMemberBehind(t *testing.T) {
	extent.Long(t)
	t.Parallel()
	c := Cluster(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	i := (c.Leader() + 1) % 3
	n := c.Node(i)
	writeThroughOthers := func() int64 {
		c.wire.cut(i, true)
		for ctx.Err() == nil {
			try, cancel := context.WithTimeout(ctx, time.Second)
			r, err := n.Etcd().Put(try, "k", "v")
			cancel()
			if err == nil {
				return r.Header.Revision
			}
			time.Sleep(50 * time.Millisecond)
		}
		t.Fatal("no other member serves the node")
		return 0
	}
	refused := func(err error) bool {
		e, ok := errors.AsType[*node.Error](err)
		return ok && e.Problem.Code == "snapshot-behind" && errors.Is(err, node.ErrSnapshot)
	}

	written := writeThroughOthers()
	sent := make(chan error, 1)
	go func() { sent <- n.Snapshot(ctx, io.Discard) }()
	if in, err := n.SaveSnapshot(ctx); !refused(err) {
		t.Errorf("SaveSnapshot after a write of revision %d: revision %d, %v", written, in.Revision, err)
	}
	if err := <-sent; !refused(err) {
		t.Errorf("Snapshot: %v", err)
	}

	c.wire.cut(i, false)
	in, err := n.SaveSnapshot(ctx)
	for refused(err) { // a busy machine
		in, err = n.SaveSnapshot(ctx)
	}
	if err != nil || in.Revision < written {
		t.Fatalf("after the member is back: revision %d of %d, %v", in.Revision, written, err)
	}

	writeThroughOthers()
	c.Kill((i+1)%3, (i+2)%3)
	if in, err := n.SaveSnapshot(ctx); err != nil || in.Revision < written {
		t.Errorf("the last member: revision %d of at least %d, %v", in.Revision, written, err)
	}
}
