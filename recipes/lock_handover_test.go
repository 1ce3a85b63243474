package recipes_test

import (
	"context"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/recipes"
)

// realTimeClients returns two clients of a member that runs in real time.
func realTimeClients(t testing.TB) (a, b *recipes.Client) {
	t.Helper()
	m, _ := member(t)
	return process(t, m.NewClient(embed.Seam{}), "a"), process(t, m.NewClient(embed.Seam{}), "b")
}

func process(t testing.TB, etcd *clientv3.Client, owner string) *recipes.Client {
	t.Helper()
	c := must(recipes.New(etcd, recipes.Options{Owner: owner, CloseEtcd: true}))
	t.Cleanup(func() {
		if err := c.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return c
}

// member starts a member in real time, and returns it with the path of its socket.
func member(t testing.TB) (*embed.Member, string) {
	t.Helper()
	dir := testenv.ShortDir(t)
	socket := filepath.Join(dir, "etcd.sock")
	port, release, err := listen.ReservePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	m, err := embed.Start(context.Background(), embed.Config{
		Name: "a", Dir: t.TempDir(), PeerURL: fmt.Sprint("http://127.0.0.1:", port), Socket: socket, NoFsync: true, MinFreeBytes: -1,
		Tick: 10 * time.Millisecond, Election: 100 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	})
	<-m.Ready()
	return m, socket
}

// A released lock passes to the next waiter immediately: no watch waits for etcd's resync loop, which runs every 100
// ms. Virtual time advances only while all goroutines block, so a hand-over takes none.
func TestHandOver(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, _ := w.process(recipes.Options{Owner: "a"})
		b, _ := w.process(recipes.Options{Owner: "b"})
		handOver(t, a, b, 2) // each process opens its watch
		if took := handOver(t, a, b, 50); took > 0 {
			t.Errorf("the hand-overs took %v", took)
		}
	})
}

// The same through the node's socket, with etcd's own client. Only a new watch waits for the resync
// loop, so the hand-overs must open none.
func TestHandOverThroughTheSocket(t *testing.T) {
	m, socket := member(t)
	var opened atomic.Int64
	dial := func(owner string) *recipes.Client {
		c := must(clientv3.New(clientv3.Config{Endpoints: []string{"unix://" + socket}, Logger: zap.NewNop()}))
		c.Watcher = countedWatcher{c.Watcher, &opened}
		return process(t, c, owner)
	}
	handOver(t, dial("a"), process(t, m.NewClient(embed.Seam{}), "b"), 50)
	handOver(t, dial("c"), dial("d"), 50)
	if n := opened.Load(); n < 3 || n > 10 {
		t.Errorf("three processes opened %d watches for 100 hand-overs", n)
	}
}

type countedWatcher struct {
	clientv3.Watcher
	opened *atomic.Int64
}

func (w countedWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	w.opened.Add(1)
	return w.Watcher.Watch(ctx, key, opts...)
}

// handOver passes a lock back and forth n times, and returns the sum of the times from a release to
// the next grant.
func handOver(t *testing.T, a, b *recipes.Client, n int) (took time.Duration) {
	ctx := t.Context()
	h := must(a.Mutex("x").Lock(ctx))
	for i := range n {
		next := []*recipes.Client{b, a}[i%2]
		got := make(chan *recipes.Held, 1)
		go func() { got <- must(next.Mutex("x").Lock(ctx)) }()
		for end := time.Now().Add(time.Minute); len(keysUnder(t, a.Etcd(), "/quorate/v1/lock/x/")) < 2; time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("the waiter never joined the wait queue")
			}
		}
		began := time.Now()
		if err := h.Release(ctx); err != nil {
			t.Fatal(err)
		}
		h = <-got
		took += time.Since(began)
	}
	if err := h.Release(ctx); err != nil {
		t.Fatal(err)
	}
	return took
}

func BenchmarkLockRelease(b *testing.B) {
	c, _ := realTimeClients(b)
	ctx := b.Context()
	m := c.Mutex("x")
	must(m.Lock(ctx)).Release(ctx)
	for b.Loop() {
		if err := must(m.Lock(ctx)).Release(ctx); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkContended(b *testing.B) {
	c1, c2 := realTimeClients(b)
	ctx := b.Context()
	turns := make(chan struct{})
	done := make(chan struct{})
	for _, c := range []*recipes.Client{c1, c2, c1, c2} {
		go func() {
			defer func() { done <- struct{}{} }()
			for range turns {
				if err := must(c.Mutex("x").Lock(ctx)).Release(ctx); err != nil {
					b.Error(err)
				}
			}
		}()
	}
	for b.Loop() {
		turns <- struct{}{}
	}
	close(turns)
	for range 4 {
		<-done
	}
}

func BenchmarkValid(b *testing.B) {
	c, _ := realTimeClients(b)
	h := must(c.Mutex("x").Lock(b.Context()))
	for b.Loop() {
		if !h.Valid() {
			b.Fatal(h.Err())
		}
	}
}
