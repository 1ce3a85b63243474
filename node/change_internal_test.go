package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/testhook"
)

// A testNode is a node without Join that has a loopback address of its own once it is paired.
type testNode struct {
	*Node
	cfg  Config
	hook *testhook.Hook
}

const pairedPort = 24780

func newLoopback() string {
	return fmt.Sprintf("127.%d.%d.%d", 1+rand.N(250), rand.N(250), 2+rand.N(250))
}

func newTestNode(t *testing.T, name string) *testNode {
	t.Helper()
	dir := testenv.ShortDir(t)
	b := &testNode{
		cfg:  Config{Name: name, DataDir: dir, TTL: time.Minute, EtcdConfig: func(c *embed.EtcdConfig) { c.UnsafeNoFsync = true }},
		hook: &testhook.Hook{PairedListen: newLoopback(), PairedPort: pairedPort},
	}
	b.start(t)
	return b
}

func (tn *testNode) start(t *testing.T) {
	t.Helper()
	n, err := Start(testhook.With(t.Context(), tn.hook), tn.cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	tn.Node = n
}

// gossipAddr is where the node listens once it is paired.
func (tn *testNode) gossipAddr() string {
	return fmt.Sprintf("%s:%d", tn.hook.PairedListen, pairedPort)
}

func longContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// put retries, because a write may fail during an election.
func (tn *testNode) put(t *testing.T, key, value string) {
	t.Helper()
	tn.await(t, "a write", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := tn.Etcd().Put(ctx, key, value)
		return err == nil
	})
}

func (tn *testNode) get(t *testing.T, key string) string {
	t.Helper()
	r, err := tn.Etcd().Get(longContext(t), key)
	if err != nil {
		t.Fatalf("%s reads %s: %v; %v", tn.cfg.Name, key, err, tn.Status().Problems)
	}
	if len(r.Kvs) == 0 {
		return ""
	}
	return string(r.Kvs[0].Value)
}

func (tn *testNode) await(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for ctx := longContext(t); !cond(); time.Sleep(10 * time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatalf("%s timed out waiting for %s: %+v", tn.cfg.Name, what, tn.Status())
		}
	}
}

// pairByFile writes paired.json in a Change.
func (tn *testNode) pairByFile(t *testing.T, p datadir.Paired) {
	t.Helper()
	if err := tn.core.Change(longContext(t),
		env.Change{Why: "a test", EndHolds: p.ResetPending, Apply: func(context.Context) error { return p.Write(tn.core.Dir) }}); err != nil {
		t.Fatal(err)
	}
}

// A node that keeps its data keeps its locks. A node that resets its data loses its locks and gets a new ID, and its
// existing clients reach the new cluster.
func TestInProcessRestart(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := longContext(t)
	a, b := newTestNode(t, "a"), newTestNode(t, "b")
	var reading sync.WaitGroup
	done, stop := context.WithCancel(ctx)
	defer reading.Wait()
	defer stop()
	reading.Go(func() { // for the race detector
		for ; done.Err() == nil; time.Sleep(time.Millisecond) {
			a.Status()
			b.core.Refresh(done)
			b.core.KnownMembers()
		}
	})
	a.put(t, "k", "of a")
	b.put(t, "k", "of b")
	kept, err := a.Mutex("m").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	lost, err := b.Mutex("m").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	ids := []string{a.core.ID(), b.core.ID()}
	client := b.Etcd()

	p := datadir.Paired{Cluster: "boxes", Secret: NewSecret()}
	a.pairByFile(t, p)
	p.ResetPending = true
	b.pairByFile(t, p) // b cannot reach a yet, so only the renewal can end its lock
	if lost.Err() == nil {
		t.Error("b still holds its lock")
	}
	p.Join, p.ResetPending = []string{a.gossipAddr()}, false
	b.pairByFile(t, p)

	if r, err := client.Get(ctx, "k"); err != nil || string(r.Kvs[0].Value) != "of a" {
		t.Fatalf("the old handle of b reads %v, %v", r, err)
	}
	if a.core.ID() != ids[0] || b.core.ID() == ids[1] || b.Recipes().Node() != b.core.ID() || b.Status().ID != b.core.ID() {
		t.Errorf("the IDs were %v, and are %s and %s; the recipes of b say %s", ids, a.core.ID(), b.core.ID(), b.Recipes().Node())
	}
	for _, x := range []*testNode{b, a} { // as members of a cluster
		if err := x.core.Change(ctx, env.Change{Why: "a test"}); err != nil {
			t.Fatal(err)
		}
		x.put(t, "k", x.cfg.Name)
	}
	if err := kept.Err(); err != nil {
		t.Errorf("the lock of a: %v", err)
	}
	if err := kept.Release(ctx); err != nil {
		t.Error(err)
	}
	if in := Inspect(b.cfg); len(in.Problems) > 0 {
		t.Errorf("Inspect finds %v", in.Problems)
	}
}

// After a failed change, or one after which it cannot start, the node serves as before.
func TestInProcessRestartFails(t *testing.T) {
	t.Parallel()
	b := newTestNode(t, "b")
	b.put(t, "k", "v")
	failure := errors.New("the disk is full")
	if err := b.core.Change(longContext(t), env.Change{Apply: func(context.Context) error { return failure }}); !errors.Is(err, failure) {
		t.Errorf("got %v", err)
	}
	damage := env.Change{
		Apply: func(context.Context) error { return os.WriteFile(b.core.Dir.Paired(), []byte("{"), 0o600) },
		Undo:  func() error { return os.Remove(b.core.Dir.Paired()) },
	}
	if err := b.core.Change(longContext(t), damage); !errors.Is(err, ErrDataDir) {
		t.Errorf("got %v", err)
	}
	if got := b.get(t, "k"); got != "v" {
		t.Errorf("it reads %q", got)
	}
	damage.Undo = nil
	if err := b.core.Change(longContext(t), damage); !errors.Is(err, ErrDataDir) || !errors.Is(b.Err(), ErrDataDir) {
		t.Errorf("without undo: %v; the node: %v", err, b.Err())
	}
}

// Close during a restart leaves no port open.
func TestCloseDuringRestart(t *testing.T) {
	t.Parallel()
	b := newTestNode(t, "b")
	closed := make(chan error, 1)
	err := b.core.Change(longContext(t), env.Change{Apply: func(ctx context.Context) error {
		go func() { closed <- b.Close() }()
		<-ctx.Done()
		return datadir.Paired{Cluster: "boxes", Secret: NewSecret()}.Write(b.core.Dir)
	}})
	if err := errors.Join(err, <-closed); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", b.gossipAddr())
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	if err := b.core.Change(longContext(t), env.Change{}); !errors.Is(err, ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}
