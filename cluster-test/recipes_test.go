package clustertest

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// The recipes are the same from another process of the box, through its node's
// socket, and on an etcd server that knows nothing of us. Each test gets a way to
// make clients, as many as it wants processes.
var everywhere = []struct {
	name string
	test func(t *testing.T, dial func() *recipes.Client)
}{
	{"lock", testLock},
	{"shared locks and semaphores", testShared},
	{"election", testElection},
	{"registry", testRegistry},
	{"queue", testQueue},
	{"tables", testTables},
	{"views", testViews},
	{"derive", testDerive},
}

func TestDial(t *testing.T) {
	t.Parallel()
	d := startDev(t)
	testEverywhere(t, func() (*recipes.Client, error) { return node.Dial(t.Context(), d.socket) })
}

func TestStock(t *testing.T) {
	t.Parallel()
	s := startStock(t)
	testEverywhere(t, func() (*recipes.Client, error) { return recipes.New(s.dial()) })
	t.Run("etcdctl lock", func(t *testing.T) {
		c, err := recipes.New(s.dial())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(t.Context())
		testLineWithEtcdctl(t, c, func(args ...string) *child { return start(t, program(t, "etcdctl"), s.etcdctl(args...)...) })
	})
}

// Where the server has users, who may not use the recipes' keys is told so, and the right to
// them is all that is needed.
func TestStockUsers(t *testing.T) {
	t.Parallel()
	s := startStock(t)
	admin := s.dial()
	ctx := t.Context()
	for _, name := range []string{"root", "app"} {
		_, err := admin.UserAdd(ctx, name, "secret")
		if err == nil {
			_, err = admin.RoleAdd(ctx, name)
		}
		if err == nil {
			_, err = admin.UserGrantRole(ctx, name, name)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if _, err := admin.AuthEnable(ctx); err != nil {
		t.Fatal(err)
	}
	c, err := recipes.New(s.dialAs("app", "secret"), recipes.Options{TTL: recipes.MinTTL})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(ctx)
	bound, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for range 2 {
		if _, err := c.Mutex("a").Lock(bound); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Fatalf("without the right: %v", err)
		}
		time.Sleep(recipes.MinTTL) // the lease is not proven then
	}
	if _, err := s.dialAs("root", "secret").RoleGrantPermission(ctx, "app", "/quorate/v1/", clientv3.GetPrefixRangeEnd("/quorate/v1/"), clientv3.PermissionType(clientv3.PermReadWrite)); err != nil {
		t.Fatal(err)
	}
	for held := 0; held < 2; {
		err := c.Mutex("a").Do(bound, func(context.Context, *recipes.Held) error { time.Sleep(recipes.MinTTL); return nil })
		switch {
		case err == nil:
			held++
		case !errors.Is(err, recipes.ErrLost): // which so short a lease may be on a busy machine, now and then
			t.Fatalf("with the right: %v", err)
		}
	}
}

func testEverywhere(t *testing.T, dial func() (*recipes.Client, error)) {
	for _, r := range everywhere {
		t.Run(r.name, func(t *testing.T) {
			r.test(t, func() *recipes.Client {
				t.Helper()
				c, err := dial()
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() {
					ctx, cancel := context.WithTimeout(context.Background(), patience)
					defer cancel()
					if err := c.Close(ctx); err != nil {
						t.Error(err)
					}
				})
				return c
			})
		})
	}
}

// testLock: two processes take turns under growing fences, and what is held is
// refused.
func testLock(t *testing.T, dial func() *recipes.Client) {
	var (
		turns  sync.WaitGroup
		inside sync.Mutex
		fences []int64
	)
	for range 2 {
		m := dial().Mutex("a/b")
		turns.Go(func() {
			for range 20 {
				err := m.Do(t.Context(), func(ctx context.Context, h *recipes.Held) error {
					if !inside.TryLock() {
						return errors.New("two hold the lock")
					}
					defer inside.Unlock()
					fences = append(fences, h.Fence())
					return ctx.Err()
				})
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	turns.Wait()
	if len(fences) != 40 || !slices.IsSorted(fences) || len(slices.Compact(fences)) != 40 {
		t.Errorf("the fences %v are not 40 that grow", fences)
	}
	h, err := dial().Mutex("a/b").Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := dial().Mutex("a/b").TryLock(t.Context()); !errors.Is(err, recipes.ErrLocked) {
		t.Errorf("TryLock of what is held: %v, want ErrLocked", err)
	}
	if err := h.Release(t.Context()); err != nil {
		t.Error(err)
	}
}

// testLineWithEtcdctl: who uses etcdctl stands in the same line, and both wait for
// each other.
func testLineWithEtcdctl(t *testing.T, c *recipes.Client, etcdctl func(args ...string) *child) {
	h, err := c.Mutex("line").Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	const key = "/quorate/v1/lock/line"
	theirs := etcdctl("lock", key)
	eventually(t, func() (bool, string) {
		r, err := c.Etcd().Get(t.Context(), key+"/", clientv3.WithPrefix())
		return err == nil && r.Count == 2, "etcdctl does not stand in line: " + theirs.output()
	})
	if said := theirs.output(); said != "" {
		t.Errorf("etcdctl did not wait: it said %q", said)
	}
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	theirs.says(key + "/") // it prints its key once it holds the lock
	if _, err := c.Mutex("line").TryLock(t.Context()); !errors.Is(err, recipes.ErrLocked) {
		t.Errorf("TryLock of what etcdctl holds: %v, want ErrLocked", err)
	}
	var exit *exec.ExitError
	if err := theirs.interrupt(); err != nil && !errors.As(err, &exit) {
		t.Error(err)
	}
	if h, err = c.Mutex("line").Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := h.Release(t.Context()); err != nil {
		t.Error(err)
	}
}

// testShared: readers hold together, a writer alone, and a semaphore never more
// than its limit.
func testShared(t *testing.T, dial func() *recipes.Client) {
	a, b := dial(), dial()
	take := func(f func(context.Context) (*recipes.Held, error)) *recipes.Held {
		t.Helper()
		h, err := f(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	refused := func(f func(context.Context) (*recipes.Held, error)) {
		t.Helper()
		if h, err := f(t.Context()); !errors.Is(err, recipes.ErrLocked) {
			t.Errorf("got %v, %v; want ErrLocked", h, err)
		}
	}
	one, two := take(a.RWMutex("x").RLock), take(b.RWMutex("x").RLock)
	refused(b.RWMutex("x").TryLock)
	of := func(c *recipes.Client, weight int) func(context.Context) (*recipes.Held, error) {
		return func(ctx context.Context) (*recipes.Held, error) { return c.Semaphore("x", 3).TryAcquire(ctx, weight) }
	}
	three, four := take(of(a, 2)), take(of(b, 1))
	refused(of(b, 1))
	for _, h := range []*recipes.Held{one, two, three, four} {
		if err := h.Release(t.Context()); err != nil {
			t.Error(err)
		}
	}
	take(b.RWMutex("x").TryLock)
	take(of(a, 3))
}

// testElection: one leads, an observer elsewhere is told, and the next one follows.
func testElection(t *testing.T, dial func() *recipes.Client) {
	a := dial().Election("x")
	b := dial().Election("x")
	c := dial().Election("x")
	first, err := a.Campaign(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	ran := make(chan error)
	go func() {
		ran <- b.Run(t.Context(), "b", func(context.Context, *recipes.Leadership) error { return recipes.ErrStandDown })
	}()
	seen := ""
	for l, err := range c.Observe(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		if l.Fence == 0 {
			break
		}
		seen += l.Value
		if seen == "a" {
			if err := first.Resign(t.Context()); err != nil {
				t.Error(err)
			}
			if err := <-ran; err != nil {
				t.Errorf("Run: %v", err)
			}
		}
	}
	if seen != "a" && seen != "ab" { // the second led for a moment
		t.Errorf("observed %q", seen)
	}
}

// testRegistry: what one process registers and changes, another sees.
func testRegistry(t *testing.T, dial func() *recipes.Client) {
	r, err := dial().Register(t.Context(), recipes.Instance{Service: "mail", ID: "a", Addr: "10.0.0.1:25"})
	if err != nil {
		t.Fatal(err)
	}
	s := dial().Service("mail")
	sees := func(want string) {
		t.Helper()
		eventually(t, func() (bool, string) {
			ins, fresh := s.List()
			got := ""
			for _, in := range ins {
				got += in.ID + in.Zone
			}
			return got == want, fmt.Sprintf("the other sees %q, want %q: %+v", got, want, fresh)
		})
	}
	sees("a")
	if err := r.Update(t.Context(), func(in *recipes.Instance) { in.Zone = "east" }); err != nil {
		t.Fatal(err)
	}
	sees("aeast")
	if err := r.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	sees("")
}

// testQueue: what one process puts in, in one call, another handles in order, with
// etcd's own limit of operations in a transaction.
func testQueue(t *testing.T, dial func() *recipes.Client) {
	const items = 300
	want := make([]int, items)
	for i := range want {
		want[i] = i
	}
	if _, err := recipes.NewQueue[int](dial(), "x").EnqueueAll(t.Context(), want); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var got []int
	err := recipes.NewQueue[int](dial(), "x").Consume(ctx, 1, func(_ context.Context, d *recipes.Delivery[int]) error {
		got = append(got, d.Value)
		if len(got) == items {
			cancel()
		}
		return nil
	})
	if !errors.Is(err, context.Canceled) || !slices.Equal(got, want) {
		t.Errorf("Consume: %v; handled %v", err, got)
	}
}
