package inprocess

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/quorate/quorate/internal/testenv"
)

// blockedStream is a stream of a store that is busy, or whose lock a dead goroutine
// holds, until it is released.
type blockedStream struct {
	mvcc.WatchStream
	release chan struct{}
}

func (s *blockedStream) Cancel(id mvcc.WatchID) error {
	<-s.release
	return s.WatchStream.Cancel(id)
}

// The server does not close its store while a watch is using it.
func TestWatchHoldsStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startWatchMember(t)
		release := make(chan struct{})
		m.w.idle <- &blockedStream{m.Watchable().NewWatchStream(), release}
		ch := m.w.Watch(context.Background(), "k")
		stopped := make(chan struct{})
		go func() { m.stop(); close(stopped) }()
		wantEnd(t, ch, rpctypes.ErrStopped)
		time.Sleep(time.Minute)
		select {
		case <-stopped:
			t.Error("the server stopped under a watch")
		default:
		}
		close(release)
		<-stopped
	})
}

// The consumers of a dead member are notified even if its store is stuck, and Close does not block forever.
func TestWatchOfDeadMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startWatchMember(t)
		m.w.Close()
		memberCtx, cancel := context.WithCancel(context.Background())
		m.w = newWatcher(m.EtcdServer, memberCtx.Done(), watchElection)
		release := make(chan struct{})
		m.w.idle <- &blockedStream{m.Watchable().NewWatchStream(), release}
		ch := m.w.Watch(context.Background(), "k")
		cancel()
		wantEnd(t, ch, rpctypes.ErrStopped)
		wantEnd(t, m.w.Watch(context.Background(), "k"), rpctypes.ErrStopped)
		began := time.Now()
		if err := m.w.Close(); err == nil || time.Since(began) > DeadMemberTimeout {
			t.Errorf("Close returned %v after %v", err, time.Since(began))
		}
		close(release)
		if err := m.w.Close(); err != nil {
			t.Errorf("Close after the store was unblocked: %v", err)
		}
	})
}

// A stopping member cancels its context and closes its client at once. Its watches still report the cause.
func TestWatchEndsWithMember(t *testing.T) {
	checkNoLeaks(t)
	m := startWatchMember(t)
	for range 100 {
		memberCtx, cancel := context.WithCancel(context.Background())
		w := newWatcher(m.EtcdServer, memberCtx.Done(), watchElection)
		ch := w.Watch(context.Background(), "k")
		cancel()
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		wantEnd(t, ch, rpctypes.ErrStopped)
	}
}

// A watch sees all writes after its created revision, so a snapshot at that revision leaves no gap.
func TestWatchCreatedRevision(t *testing.T) {
	testenv.Long(t)
	checkNoLeaks(t)
	m := startWatchMember(t)
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case <-stop:
				return
			default:
				m.put(t, "k", "v")
			}
		}
	}()
	for i := range stormCycles / 20 {
		ctx, cancel := context.WithCancel(context.Background())
		ch := m.w.Watch(ctx, "k", clientv3.WithCreatedNotify())
		created, _ := next(t, ch)
		first, _ := next(t, ch)
		if len(first.Events) != 1 || first.Events[0].Kv.ModRevision > created.Header.Revision+1 {
			t.Errorf("watch %d: created at %d, its first event is %v", i, created.Header.Revision, first.Events)
			cancel()
			break
		}
		cancel()
	}
	close(stop)
	<-stopped
}

// The pending events gauge behaves as in etcd's own server: every sent event is reported as received, even if its watch
// was cancelled first.
func TestWatchCountsEvents(t *testing.T) {
	checkNoLeaks(t)
	m := startWatchMember(t)
	pending := gauge(t, pendingGauge)
	ctx, cancel := context.WithCancel(context.Background())
	read, unread := m.w.Watch(ctx, "k"), m.w.Watch(ctx, "k")
	for range 50 {
		m.put(t, "k", "v")
		next(t, read)
	}
	eventually(t, "all but the unread events to be counted", func() bool { return gauge(t, pendingGauge)-pending == 48 })
	cancel()
	lastError(t, read)
	lastError(t, unread)
	if n := gauge(t, pendingGauge); n != pending {
		t.Errorf("%v events are pending without a watch", n-pending)
	}
}
