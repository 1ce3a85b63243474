package nodetest

import (
	"context"
	"errors"
	"io"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// writeThroughOthers cuts only raft from node i, so the other members serve the process, and its own
// member stays behind. It returns the revision of a write.
func writeThroughOthers(t *testing.T, ctx context.Context, c *Machines, i int) int64 {
	t.Helper()
	c.network.setPartitioned(i, true)
	for ctx.Err() == nil {
		try, cancel := context.WithTimeout(ctx, time.Second)
		r, err := c.Node(i).Etcd().Put(try, "k", "v")
		cancel()
		if err == nil {
			return r.Header.Revision
		}
		time.Sleep(50 * time.Millisecond)
	}
	t.Fatal("no other member serves the node")
	return 0
}

// A member that knows a leader again, but is still behind, delays no call of its process.
func TestClusterServedWhileBehind(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := Cluster(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	i := (c.Leader() + 1) % 3
	etcd := c.Node(i).Etcd()
	m, _ := c.at(i).hook.Member()
	await := func(what string, ok func() bool) {
		t.Helper()
		testenv.Eventually(t, 20*time.Second, what, ok)
	}
	// returnBehind lets raft reach the member again, which applies nothing until the caller lets it.
	returnBehind := func() (apply func()) {
		writeThroughOthers(t, ctx, c, i)
		tx := m.Server().Backend().BatchTx()
		tx.Lock()
		apply = sync.OnceFunc(tx.Unlock)
		t.Cleanup(apply)
		c.network.setPartitioned(i, false)
		await("the member knows a leader", func() bool { return m.Server().Leader() != 0 })
		return apply
	}
	servesItself := func() bool {
		try, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		r, err := etcd.MemberList(try, clientv3.WithSerializable())
		return err == nil && r.Header.MemberId == uint64(m.Server().MemberID())
	}

	apply := returnBehind()
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		try, cancel := context.WithTimeout(ctx, 20*time.Second)
		_, err := etcd.Get(try, "k")
		cancel()
		if err != nil {
			t.Fatalf("a read while the member is behind: %v", err)
		}
	}
	apply()
	await("the member serves once it has caught up", servesItself)

	returnBehind()
	c.at(i).gate.Shut()
	await("the member serves when no other one does", servesItself)
}

func TestClusterSnapshotOfMemberBehind(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := Cluster(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	i := (c.Leader() + 1) % 3
	n := c.Node(i)
	refused := func(err error) bool {
		e, ok := errors.AsType[*node.Error](err)
		return ok && e.Problem.Code == "snapshot-behind" && errors.Is(err, node.ErrSnapshot)
	}

	written := writeThroughOthers(t, ctx, c, i)
	sent := make(chan error, 1)
	go func() { sent <- n.Snapshot(ctx, io.Discard) }()
	if in, err := n.SaveSnapshot(ctx); !refused(err) {
		t.Errorf("SaveSnapshot after a write of revision %d: revision %d, %v", written, in.Revision, err)
	}
	if err := <-sent; !refused(err) {
		t.Errorf("Snapshot: %v", err)
	}

	// Members that answer no read, as under overload, still have the writes.
	var stalled []sync.Locker
	for _, other := range []int{(i + 1) % 3, (i + 2) % 3} {
		m, _ := c.at(other).hook.Member()
		tx := m.Server().Backend().BatchTx()
		tx.Lock()
		stalled = append(stalled, tx)
	}
	short, stop := context.WithTimeout(ctx, time.Second)
	c.Node((i+1)%3).Etcd().Put(short, "k", "reads wait until this is applied")
	stop()
	in, err := n.SaveSnapshot(ctx)
	for _, tx := range stalled {
		tx.Unlock()
	}
	if !refused(err) {
		t.Errorf("SaveSnapshot while the others do not answer: revision %d of %d, %v", in.Revision, written, err)
	}

	c.network.setPartitioned(i, false)
	in, err = n.SaveSnapshot(ctx)
	for refused(err) { // a busy machine
		in, err = n.SaveSnapshot(ctx)
	}
	if err != nil || in.Revision < written {
		t.Fatalf("after the member is back: revision %d of %d, %v", in.Revision, written, err)
	}

	writeThroughOthers(t, ctx, c, i)
	c.Kill((i+1)%3, (i+2)%3)
	in, err = n.SaveSnapshot(ctx)
	for refused(err) { // until it has missed the others
		in, err = n.SaveSnapshot(ctx)
	}
	if err != nil || in.Revision < written {
		t.Errorf("the last member: revision %d of at least %d, %v", in.Revision, written, err)
	}
}
