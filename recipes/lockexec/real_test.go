//go:build unix

package lockexec

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/recipes"
)

// partitionedLease drops renewals while it is active, like a network partition.
type partitionedLease struct {
	pb.LeaseClient
	active *atomic.Bool
}

func (p partitionedLease) LeaseKeepAlive(ctx context.Context, o ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	if p.active.Load() {
		return nil, rpctypes.ErrGRPCNotLeader
	}
	return p.LeaseClient.LeaseKeepAlive(ctx, o...)
}

// acquireRealLock acquires a lock on a real member in real time. vanished receives the time at which it becomes free.
func acquireRealLock(t *testing.T, ttl time.Duration, cut *atomic.Bool) (c *recipes.Client, h *recipes.Held, vanished <-chan time.Time) {
	ctx := t.Context()
	port, release, err := listen.ReservePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	m, err := embed.Start(ctx, embed.Config{
		Name: "a", Dir: t.TempDir(), PeerURL: fmt.Sprint("http://127.0.0.1:", port), NoFsync: true, MinFreeBytes: -1,
		Tick: 10 * time.Millisecond, Election: 100 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Stop(context.Background()) })
	<-m.Ready()
	c, err = recipes.New(m.NewClient(embed.Seam{
		Lease: func(l pb.LeaseClient) pb.LeaseClient { return partitionedLease{l, cut} },
	}), recipes.Options{TTL: ttl, CloseEtcd: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close(context.Background()) })
	h, err = c.Mutex("x").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	at := make(chan time.Time, 1)
	watch := m.Client().Watch(ctx, h.Key(), clientv3.WithCreatedNotify(), clientv3.WithFilterPut())
	<-watch
	go func() {
		for r := range watch {
			if len(r.Events) > 0 {
				at <- time.Now()
				return
			}
		}
	}()
	return c, h, at
}

// skewedLock is a lock whose clock has jumped ahead, once skip is set.
type skewedLock struct {
	*recipes.Held
	etcd  *clientv3.Client
	skip  atomic.Int64
	spare time.Duration // remaining TTL, in whole seconds, once all processes had exited
}

func (h *skewedLock) Deadline() time.Time {
	return h.Held.Deadline().Add(-time.Duration(h.skip.Load()))
}

func (h *skewedLock) MarkInUse() (func(), error) {
	done, err := h.Held.MarkInUse()
	return func() {
		defer done() // releases the lock
		kv, err := h.etcd.Get(context.Background(), h.Key())
		if err != nil || len(kv.Kvs) == 0 {
			return
		}
		if l, err := h.etcd.TimeToLive(context.Background(), clientv3.LeaseID(kv.Kvs[0].Lease)); err == nil {
			h.spare = time.Duration(l.TTL)*time.Second - time.Duration(h.skip.Load())
		}
	}, err
}

// End to end, on a real member in real time: renewals stop, and a command that ignores TERM is dead before anyone else
// can acquire the lock. Most of the time before the first signal is skipped; the member still counts it.
func TestKilledBeforeLeaseExpires(t *testing.T) {
	t.Parallel()
	var cut atomic.Bool
	c, real, _ := acquireRealLock(t, 40*time.Second, &cut) // long, for busy machines
	h := &skewedLock{Held: real, etcd: c.Etcd(), spare: -1}
	const grace = time.Second
	cmd, notes := selfCommand(t, "stubborn")
	go func() {
		await(t, notes, "started")
		cut.Store(true)
		h.skip.Store(int64((time.Until(real.Deadline()) - grace).Truncate(time.Second)))
	}()
	exit, err := run(t.Context(), h, cmd, Options{Grace: grace})
	if exit != 128+9 || !errors.Is(err, recipes.ErrLost) {
		t.Errorf("exit %d, %v", exit, err)
	}
	if h.skip.Load() == 0 {
		t.Error("it exited before its lock became unconfirmed")
	}
	if h.spare < 0 {
		t.Errorf("the last process ended %v after the lock was free, or it is not known when", -h.spare)
	}
}

// The same holds if the client is closed while the command runs.
func TestKilledBeforeClientCloses(t *testing.T) {
	t.Parallel()
	c, h, vanished := acquireRealLock(t, 10*time.Second, new(atomic.Bool))
	cmd, notes := selfCommand(t, "stubborn")
	closed := make(chan time.Time, 1)
	go func() {
		await(t, notes, "started")
		if err := c.Close(context.Background()); err != nil {
			t.Error(err)
		}
		closed <- time.Now()
	}()
	exit, err := Run(t.Context(), h, cmd)
	gone := time.Now()
	if exit != 128+9 || !errors.Is(err, recipes.ErrClosed) {
		t.Errorf("exit %d, %v", exit, err)
	}
	if before := (<-vanished).Sub(gone); before < -time.Second { // Run then releases it; KILL follows TERM by 2.5 s
		t.Errorf("the lock was free %v before the last process had ended", -before)
	}
	if before := (<-closed).Sub(gone); before < -time.Second {
		t.Errorf("Close returned %v before the last process had ended", -before)
	}
}

// A lock that Run has released cannot protect a second command.
func TestRunAfterRelease(t *testing.T) {
	t.Parallel()
	_, h, _ := acquireRealLock(t, 10*time.Second, new(atomic.Bool))
	cmd, _ := selfCommand(t, "exit 3")
	if exit, err := Run(t.Context(), h, cmd); exit != 3 || err != nil {
		t.Errorf("exit %d, %v", exit, err)
	}
	cmd, _ = selfCommand(t, "exit 3")
	if exit, err := Run(t.Context(), h, cmd); exit != -1 || !errors.Is(err, recipes.ErrReleased) {
		t.Errorf("without a lock: exit %d, %v", exit, err)
	}
}

// A command's exit releases the lock, so no other may run under it concurrently.
func TestConcurrentRunIsRejected(t *testing.T) {
	t.Parallel()
	_, h, _ := acquireRealLock(t, 10*time.Second, new(atomic.Bool))
	first, notes := selfCommand(t, "obedient")
	signals, exited := make(chan os.Signal, 1), make(chan error)
	go func() {
		_, err := Run(t.Context(), h, first, Options{Signals: signals})
		exited <- err
	}()
	await(t, notes, "started")
	second, more := selfCommand(t, "env")
	if exit, err := Run(t.Context(), h, second); exit != -1 || err == nil || len(more()) != 0 {
		t.Errorf("a second command: exit %d, %v, %v", exit, err, more())
	}
	if !h.Valid() {
		t.Error("the lock was released under the first command")
	}
	signals <- syscall.SIGTERM
	if err := <-exited; err != nil || !errors.Is(context.Cause(h.Context(t.Context())), recipes.ErrReleased) {
		t.Errorf("the first command: %v, and the lock: %v", err, context.Cause(h.Context(t.Context())))
	}
}
