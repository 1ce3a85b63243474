package embed_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// startCluster starts n members, applying change to each configuration, and waits until they are ready.
func startCluster(t *testing.T, n int, change ...func(*embed.Config)) []*embed.Member {
	t.Helper()
	ms := startFounders(t, n, change...)
	for _, m := range ms {
		waitFor(t, "ready", m.Ready())
	}
	return ms
}

// startFounders is like startCluster, but does not wait for a leader.
func startFounders(t *testing.T, n int, change ...func(*embed.Config)) []*embed.Member {
	t.Helper()
	founders := map[string]string{}
	for i := range n {
		founders[fmt.Sprint("m", i)] = freeURL(t)
	}
	var ms []*embed.Member
	for i := range n {
		c := fastConfig(t)
		c.Name = fmt.Sprint("m", i)
		c.Tick, c.Election = 50*time.Millisecond, time.Second // otherwise elections never finish on a busy machine
		c.PeerURL, c.InitialCluster = founders[c.Name], founders
		for _, f := range change {
			f(&c)
		}
		m, err := embed.Start(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.Stop(context.Background()) })
		ms = append(ms, m)
	}
	return ms
}

// leader waits for a leader among ms and returns it.
func leader(t *testing.T, ms []*embed.Member) *embed.Member {
	t.Helper()
	var l *embed.Member
	eventually(t, "there is a leader", func() bool {
		for _, m := range ms {
			if s := m.Status(); s.Leader == s.ID {
				l = m
			}
		}
		return l != nil
	})
	return l
}

// A leader that stops transfers leadership, and a read on another member survives that.
func TestStopTransfersLeadership(t *testing.T) {
	checkLeaks(t)
	ms := startCluster(t, 3)
	old := leader(t, ms)
	rest := without(ms, old)
	changed := rest[0].LeaderChanged()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	reads := make(chan error)
	go func() {
		for ctx.Err() == nil {
			if _, err := rest[0].Client().Get(ctx, "k"); err != nil && ctx.Err() == nil {
				reads <- err
				return
			}
		}
		close(reads)
	}()
	stop(t, old)
	waitFor(t, "the leader change", changed)
	leader(t, rest)
	if _, err := rest[1].Client().Get(ctx, "k"); err != nil {
		t.Error(err)
	}
	cancel()
	for err := range reads {
		t.Error("a read failed:", err)
	}
	if got := len(rest[0].Members()); got != 3 {
		t.Errorf("stopping changed the membership: %d members", got)
	}
}

// Members that stop together exit quickly: the leader does not wait for a successor that is stopping too.
func TestStopAllAtOnce(t *testing.T) {
	t.Parallel()
	checkStopsWithoutSuccessor(t, func(ms []*embed.Member) {
		var wg sync.WaitGroup
		for _, m := range ms {
			wg.Go(func() { stop(t, m) })
		}
		wg.Wait()
	})
}

// This is the worst order of TestStopAllAtOnce: the followers are still connected, so etcd chooses one of them.
func TestStopAfterFollowersBeganToStop(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	checkStopsWithoutSuccessor(t, func(ms []*embed.Member) {
		l := leader(t, ms)
		for _, m := range without(ms, l) {
			m.BeginStop()
		}
		stop(t, l)
	})
}

// checkStopsWithoutSuccessor fails if stopCluster lasts until etcd gives up a leadership transfer. It retries, since the
// machine may be busy.
func checkStopsWithoutSuccessor(t *testing.T, stopCluster func([]*embed.Member)) {
	t.Helper()
	for try := 1; ; try++ {
		ms := startCluster(t, 3)
		begin := time.Now()
		stopCluster(ms)
		took := time.Since(begin)
		if took < 6*time.Second { // etcd waits for more than seven
			return
		}
		if try == 3 {
			t.Fatalf("the stop took %v", took)
		}
	}
}

func TestRemovedMember(t *testing.T) {
	t.Parallel()
	ms := startCluster(t, 3, func(c *embed.Config) {
		c.EtcdConfig = func(e *embed.EtcdConfig) { e.StrictReconfigCheck = false } // the check requires five seconds of connectivity
	})
	gone := without(ms, leader(t, ms))[0]
	rest := without(ms, gone)
	eventually(t, "the member is removed", func() bool {
		_, err := rest[0].Client().MemberRemove(t.Context(), gone.Status().ID)
		return err == nil
	})
	waitFor(t, "the removed member to exit", gone.Done())
	if err := gone.Err(); !errors.Is(err, embed.ErrRemoved) {
		t.Errorf("Err is %v, want ErrRemoved", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if err := gone.Stop(ctx); !errors.Is(err, embed.ErrRemoved) {
		t.Errorf("Stop returned %v, want ErrRemoved", err)
	}
	eventually(t, "the others apply the removal", func() bool { return len(rest[0].Members()) == 2 })
}

// Without a quorum, calls fail when their context expires, and Status reports no leader.
func TestNoQuorum(t *testing.T) {
	t.Parallel()
	ms := startCluster(t, 2)
	m := without(ms, leader(t, ms))[0]
	stop(t, without(ms, m)[0])
	eventually(t, "the leader is lost", func() bool { return m.Status().Leader == 0 || m.Status().Leader != m.Status().ID })
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if _, err := m.Client().Get(ctx, "k"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("read: %v, want DeadlineExceeded", err)
	}
	if _, err := m.Client().Put(ctx, "k", "v"); err == nil {
		t.Error("a write succeeded")
	}
	if _, err := m.Client().KeepAliveOnce(ctx, 1); err == nil {
		t.Error("a renewal succeeded")
	}
}

// A write that is lost with its leader fails as soon as there is a new one.
func TestLostWrites(t *testing.T) {
	checkLeaks(t)
	ms := startCluster(t, 3)
	old := leader(t, ms)
	rest := without(ms, old)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var writers sync.WaitGroup
	var stopping atomic.Bool
	for i := range 100 {
		writers.Go(func() {
			for !stopping.Load() {
				rest[i%2].Client().Put(ctx, fmt.Sprint("k", i), "")
			}
		})
	}
	changed := rest[0].LeaderChanged()
	stop(t, old)
	waitFor(t, "the leader change", changed)
	stopping.Store(true)
	returned := make(chan struct{})
	go func() { writers.Wait(); close(returned) }()
	select {
	case <-returned:
	case <-time.After(5 * time.Second): // etcd waits for seven
		t.Error("a lost write is still pending")
	}
	cancel()
	writers.Wait()
}

func without(ms []*embed.Member, x *embed.Member) (rest []*embed.Member) {
	for _, m := range ms {
		if m != x {
			rest = append(rest, m)
		}
	}
	return rest
}
