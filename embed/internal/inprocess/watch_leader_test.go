package inprocess

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
)

// The test runs in virtual time and controls whether there is a leader.
func TestWatchRequireLeader(t *testing.T) {
	// Outages are in tenths of an election timeout.
	for name, c := range map[string]struct {
		away  int
		again int // a second outage, after the watcher has polled the leader once
		ends  bool
	}{
		"a moment":              {5, 0, false},
		"nearly three timeouts": {19, 0, false},
		"twice nearly three":    {19, 19, false},
		"three timeouts":        {31, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := startWatchMember(t)
				m.w.Close()
				var leader atomic.Uint64
				leader.Store(1)
				m.w = startWatcher(m.EtcdServer, nil, watchElection, leader.Load)
				ctx, cancel := context.WithCancel(context.Background())
				defer cancel()
				plain := m.w.Watch(ctx, "k")
				withLeader := m.w.Watch(clientv3.WithRequireLeader(ctx), "k")

				leader.Store(0)
				wantEnd(t, m.w.Watch(clientv3.WithRequireLeader(ctx), "k"), rpctypes.ErrNoLeader)
				time.Sleep(time.Duration(c.away) * watchElection / 10)
				leader.Store(1)
				if c.again > 0 {
					time.Sleep(watchElection)
					leader.Store(0)
					time.Sleep(time.Duration(c.again) * watchElection / 10)
					leader.Store(1)
				}
				m.put(t, "k", "v")
				if r, _ := next(t, plain); len(r.Events) != 1 {
					t.Errorf("the watch that requires no leader got %+v", r)
				}
				r, _ := next(t, withLeader)
				if c.ends {
					if r.Err() != rpctypes.ErrNoLeader {
						t.Errorf("got %+v, want ErrNoLeader", r)
					}
					wantEnd(t, withLeader, nil)
					withLeader = m.w.Watch(clientv3.WithRequireLeader(ctx), "k") // it can be reopened
					m.put(t, "k", "v")
					r, _ = next(t, withLeader)
				}
				if len(r.Events) != 1 {
					t.Errorf("the watch that requires a leader got %+v", r)
				}
			})
		})
	}
}

// The watch is cancelled after two to three election timeouts without a leader.
func TestWatchRequireLeaderTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startWatchMember(t)
		m.w.Close()
		var leader atomic.Uint64
		m.w = startWatcher(m.EtcdServer, nil, watchElection, leader.Load)
		for i := range 20 {
			leader.Store(1)
			ch := m.w.Watch(clientv3.WithRequireLeader(context.Background()), "k")
			time.Sleep(time.Duration(i) * watchElection / 7)
			leader.Store(0)
			lost := time.Now()
			wantEnd(t, ch, rpctypes.ErrNoLeader)
			if d := time.Since(lost); d < 2*watchElection || d > 3*watchElection {
				t.Errorf("ended after %v, want two to three times %v", d, watchElection)
			}
		}
		// Nobody requires a leader any more: nothing may tick.
		time.Sleep(10 * watchElection)
		m.w.mu.Lock()
		defer m.w.mu.Unlock()
		if m.w.leaderWatches != 0 {
			t.Errorf("%d watches are counted as requiring a leader", m.w.leaderWatches)
		}
	})
}

// Two of three real members stop, so quorum is lost.
func TestWatchRequireLeaderReal(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ms := startWatchMembers(t, 3)
	var survivor *watchMember
	for _, m := range ms {
		if m.Leader() != m.MemberID() {
			survivor = m
		}
	}
	ctx := t.Context()
	// A busy machine may hold an election at any time, so retry until both watches have seen a write.
	var plain, withLeader clientv3.WatchChan
	tries := 0
	eventually(t, "a write that both watches see", func() bool {
		tries++
		key := fmt.Sprint("k", tries)
		plain = survivor.w.Watch(ctx, key)
		withLeader = survivor.w.Watch(clientv3.WithRequireLeader(ctx), key)
		if _, err := survivor.kv.Put(ctx, key, "v"); err != nil {
			return false
		}
		for _, ch := range []clientv3.WatchChan{plain, withLeader} {
			if r, _ := next(t, ch); len(r.Events) != 1 {
				return false
			}
		}
		return true
	})
	for _, m := range ms {
		if m != survivor {
			m.HardStop() // without a leadership transfer
		}
	}
	wantEnd(t, withLeader, rpctypes.ErrNoLeader)
	wantEnd(t, survivor.w.Watch(clientv3.WithRequireLeader(ctx), "k"), rpctypes.ErrNoLeader)
	select {
	case r, ok := <-plain:
		t.Errorf("the watch that requires no leader got %+v %v", r, ok)
	default:
	}
}
