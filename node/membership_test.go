package node_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// roles returns the members' roles by name, as n sees them.
func roles(n *node.Node) map[string]string {
	out := map[string]string{}
	for _, m := range n.Status().Members {
		if m.Role != "" {
			out[m.Name] = m.Role
		}
	}
	return out
}

// shortContext is for calls that must fail: they retry their precondition until the context is done.
func shortContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

// Restarting a wiped machine is enough to restore its vote and its data.
func TestWipedMachineComesBack(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 3*time.Minute)
	i := (c.Leader() + 1) % 3
	put(t, ctx, c.Node(i))
	c.Wipe(i)
	began := time.Now()
	n := c.Restart(i)
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	t.Log("ready after", time.Since(began))
	if r, err := n.Etcd().Get(ctx, "k"); err != nil || len(r.Kvs) != 1 {
		t.Errorf("it has %v, %v", r, err)
	}
	eventually(t, "it votes, and its former member is removed", n, func() bool {
		r := roles(n)
		return len(r) == 3 && r["n1"] == "voter" && r["n2"] == "voter" && r["n3"] == "voter"
	})
	t.Log("votes after", time.Since(began))

	paused := func() bool {
		r, err := c.Node((i+1)%3).Etcd().Get(ctx, "/quorate/v1/members/pause")
		return err == nil && len(r.Kvs) == 1
	}
	if err := n.Pause(ctx, time.Hour); err != nil || !paused() {
		t.Errorf("no pause: %v", err)
	}
	if err := n.Pause(ctx, 25*time.Hour); !errors.Is(err, node.ErrMembers) {
		t.Errorf("a pause of 25 hours: %v", err)
	}
	if err := n.Pause(ctx, 0); err != nil || paused() {
		t.Errorf("still paused: %v", err)
	}

	// Although it was never on a roster, it restarts from its data like any member.
	if err := c.Restart(i).Ready(ctx); err != nil {
		t.Error("started again:", err)
	}
}

// A fourth machine becomes a learner, serves its own process, and is promoted when an operator removes a lost voter.
func TestLateMachineBecomesLearner(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 3*time.Minute)
	late := c.Add()
	n := c.Node(late)
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	if err := n.Mutex("x").Do(ctx, func(context.Context, *recipes.Held) error { return nil }); err != nil {
		t.Error("a lock in its process:", err)
	}
	eventually(t, "it is a learner", n, func() bool { return roles(n)["n4"] == "learner" })
	lost := (c.Leader() + 1) % 3
	rest := c.Node(c.Leader())
	if err := rest.Remove(ctx, c.Config(lost).Name); !errors.Is(err, node.ErrMembers) {
		t.Errorf("a node that runs was removed: %v", err)
	}
	c.Kill(lost)
	eventually(t, "the unreachable voter is removed", rest, func() bool { return rest.Remove(ctx, c.Config(lost).Name) == nil })
	eventually(t, "the learner is promoted", n, func() bool {
		r := roles(n)
		return len(r) == 3 && r["n4"] == "voter" && r[c.Config(lost).Name] == ""
	})

	// The removed node rejoins as a new member.
	back := c.Restart(lost)
	eventually(t, "it rejoins as the learner", back, func() bool { return roles(back)[c.Config(lost).Name] == "learner" })
	if err := back.Ready(ctx); err != nil {
		t.Error(err)
	}
}

// A node that has left stays out until Join, even across a restart. Its process's requests block meanwhile.
func TestLeaveAndJoin(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3, node.Config{TTL: 10 * time.Minute}) // longer than any timeout, so no lease expires
	ctx := testContext(t, 3*time.Minute)
	i := c.Leader()
	n, name := c.Node(i), c.Config(i).Name
	if err := n.Leave(shortContext(t)); !errors.Is(err, node.ErrMembers) {
		t.Fatalf("one of three left without a successor: %v", err)
	}
	leads := make(chan struct{}, 4)
	runCtx, cancelRun := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() {
		ended <- n.Election("vip").Run(runCtx, "", func(ctx context.Context, _ *recipes.Leadership) error {
			leads <- struct{}{}
			<-ctx.Done()
			leads <- struct{}{}
			return nil
		})
	}()
	<-leads
	c.Add()
	eventually(t, "Leave reaches a quorum", n, func() bool {
		err := n.Leave(ctx)
		if err != nil && !errors.Is(err, node.ErrNoQuorum) {
			t.Fatal("a machine that takes its place was started a moment ago:", err)
		}
		return err == nil
	})
	awaitProblemText(t, n, "left")
	other := c.Node((i + 1) % 3)
	eventually(t, "another one votes in its place", other, func() bool {
		r := roles(other)
		return len(r) == 3 && r["n4"] == "voter" && r[name] == ""
	})
	<-leads // leadership lost
	led, stop := context.WithTimeout(ctx, time.Minute)
	defer stop()
	if l, err := other.Election("vip").Campaign(led, ""); err != nil {
		t.Errorf("another one leads only after the TTL: %v", err)
	} else if err := l.Release(ctx); err != nil {
		t.Error(err)
	}
	if err := n.Join(ctx); err != nil {
		t.Fatal(err)
	}
	<-leads // leadership regained
	cancelRun()
	<-leads
	if err := <-ended; err != nil && !errors.Is(err, context.Canceled) {
		t.Errorf("Run: %v", err)
	}

	if err := n.Leave(ctx); err != nil { // a learner may always leave
		t.Fatal(err)
	}
	awaitProblemText(t, c.Restart(i), "left")
}

// A voter that has lost its data rejoins under the same name after GiveUpData, which is refused while the others lack a
// quorum.
func TestLostDataIsGivenUp(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 3*time.Minute)
	i := c.Leader()
	eventually(t, "it has persisted its membership", c.Node(i), func() bool { return c.Node(i).Status().Phase == node.Running })
	c.Stop(i)
	if err := os.Rename(filepath.Join(c.Config(i).DataDir, "etcd"), filepath.Join(t.TempDir(), "lost")); err != nil {
		t.Fatal(err)
	}
	n, other := c.Restart(i), (i+1)%3
	awaitProblemText(t, n, "data-lost", "peer join --give-up-data")
	c.Stop(other)
	last := c.Node((i + 2) % 3)
	eventually(t, "the last one knows that it is alone", last, func() bool { return !last.Status().Quorum })
	if err := n.GiveUpData(shortContext(t)); !errors.Is(err, node.ErrMembers) {
		t.Fatalf("given up while the others have no quorum: %v", err)
	}
	c.Restart(other)
	eventually(t, "GiveUpData succeeds", n, func() bool { return n.GiveUpData(ctx) == nil })
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	eventually(t, "all three vote", n, func() bool {
		r := roles(n)
		return len(r) == 3 && r["n1"] == "voter" && r["n2"] == "voter" && r["n3"] == "voter"
	})
}

// etcd rejects all writes while a member is known to be corrupt. Writes resume once that machine is reset.
func TestCorruptMemberIsReplaced(t *testing.T) {
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 3*time.Minute)
	l := c.Node(c.Leader())
	bad := (c.Leader() + 1) % 3
	id, err := strconv.ParseUint(c.Node(bad).Status().Etcd.MemberID, 16, 64)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient("unix:"+l.Status().Etcd.Socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := pb.NewMaintenanceClient(conn).Alarm(ctx,
		&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: id, Alarm: pb.AlarmType_CORRUPT}); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Etcd().Put(ctx, "k", "v"); !errors.Is(err, rpctypes.ErrCorrupt) {
		t.Fatalf("a write during a corruption alarm: %v", err)
	}
	c.Wipe(bad)
	n := c.Restart(bad)
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	eventually(t, "writes resume", l, func() bool {
		_, err := l.Etcd().Put(ctx, "k", "v")
		return err == nil
	})
}
