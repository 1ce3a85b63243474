package router

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
)

// A serializable read shows at least what this process has seen, whichever way it is made.
func TestReadsAreMonotonic(t *testing.T) {
	serializable := clientv3.WithSerializable()
	for name, read := range map[string]func(context.Context, *clientv3.Client) (response, error){
		"get": func(ctx context.Context, c *clientv3.Client) (response, error) {
			r, err := c.Get(ctx, "k", serializable)
			return (*pb.RangeResponse)(r), err
		},
		"at a revision": func(ctx context.Context, c *clientv3.Client) (response, error) {
			r, err := c.Get(ctx, "k", serializable, clientv3.WithRev(1))
			return (*pb.RangeResponse)(r), err
		},
		"transaction": func(ctx context.Context, c *clientv3.Client) (response, error) {
			r, err := c.Txn(ctx).Then(clientv3.OpGet("k", serializable)).Commit()
			return (*pb.TxnResponse)(r), err
		},
		"by the connection, as on the socket": func(ctx context.Context, c *clientv3.Client) (response, error) {
			return pb.NewKVClient(c.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte("k"), Serializable: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
				if _, err := etcd.Put(t.Context(), "k", "v"); err != nil {
					t.Fatal(err)
				}
				for range 2 {
					if r, err := read(t.Context(), etcd); err != nil || r.GetHeader().GetRevision() != 1 {
						t.Errorf("after a write at revision 1 it reads %v, %v", r, err)
					}
				}
				if n := c.members[0].reads.Load(); n != 1 {
					t.Errorf("got %d linearizable reads; only the first read was behind", n)
				}
			})
		})
	}
}

// A recreated cluster has lower revisions. Its serializable reads again need no quorum.
func TestReadsOfNewCluster(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		c.revision.Store(100)
		if _, err := etcd.Put(t.Context(), "k", "v"); err != nil {
			t.Fatal(err)
		}
		c.revision.Store(5)
		for range 3 {
			if _, err := etcd.Get(t.Context(), "k", clientv3.WithSerializable()); err != nil {
				t.Fatal(err)
			}
		}
		if n := c.members[0].reads.Load(); n != 1 {
			t.Errorf("got %d linearizable reads", n)
		}
	})
}

// Every kind of read fails over from a hung member within half a second.
func TestFailoverFromHungMember(t *testing.T) {
	for name, read := range map[string]func(context.Context, *clientv3.Client) (any, error){
		"key":      func(ctx context.Context, c *clientv3.Client) (any, error) { return c.Get(ctx, "k") },
		"members":  func(ctx context.Context, c *clientv3.Client) (any, error) { return c.MemberList(ctx) },
		"status":   func(ctx context.Context, c *clientv3.Client) (any, error) { return c.Status(ctx, "") },
		"checksum": func(ctx context.Context, c *clientv3.Client) (any, error) { return c.HashKV(ctx, "", 0) },
		"alarms":   func(ctx context.Context, c *clientv3.Client) (any, error) { return c.AlarmList(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
				c.members[0].hangs.Store(true)
				ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				defer cancel()
				if _, err := read(ctx, etcd); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A call that changes an alarm is sent once. A second one could clear a newer alarm.
func TestAlarmIsClearedOnce(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		c.members[0].hangs.Store(true)
		if _, err := etcd.AlarmDisarm(t.Context(), &clientv3.AlarmMember{MemberID: 1, Alarm: pb.AlarmType_NOSPACE}); err == nil {
			t.Error("the call was repeated on another member")
		}
	})
}

// A partitioned member still serves serializable reads, which must not prevent a failover.
func TestFailoverFromPartitionedMember(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		c.members[0].partitioned.Store(true)
		var reader sync.WaitGroup
		defer reader.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 2*unavailableTimeout)
		defer cancel()
		reader.Go(func() {
			for wait.Sleep(ctx, 100*time.Millisecond) {
				etcd.Get(ctx, "k", clientv3.WithSerializable())
			}
		})
		if _, err := etcd.Get(ctx, "k"); err != nil {
			t.Error(err)
		}
	})
}

// A read that is slow on every member is not interrupted by a failover.
func TestLongReadKeepsItsMember(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		for _, m := range c.members {
			m.scanDelay.Store(int64(5 * time.Second))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := etcd.Get(ctx, "k", clientv3.WithPrefix()); err != nil || c.probes.Load() != 0 {
			t.Errorf("the read returned %v after %d probes of other members", err, c.probes.Load())
		}
	})
}

// Probes do not keep busy members busy. A member that then hangs still causes a failover.
func TestBusyMembers(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		for _, m := range c.members {
			m.delay.Store(int64(600 * time.Millisecond))
		}
		for range 100 { // a minute
			if _, err := etcd.Get(t.Context(), "k"); err != nil {
				t.Fatal(err)
			}
		}
		if n := c.probes.Load(); n > 16 {
			t.Errorf("got %d probes of other members in a minute", n)
		}
		c.members[c.serving.Load()].hangs.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 2*falseAlarmPenalty)
		defer cancel()
		if _, err := etcd.Get(ctx, "k"); err != nil {
			t.Error(err)
		}
	})
}

// An idle process, such as one that only watches, fails over too. It later tries to fail back.
func TestIdleRemote(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, _ *clientv3.Client) {
		c.members[0].hangs.Store(true)
		time.Sleep(idleCheckInterval + time.Second)
		if c.serving.Load() != 1 {
			t.Error("no failover from a hung member")
		}
		time.Sleep(2 * failbackInterval)
		if c.failbacks.Load() != 0 {
			t.Error("failed back to a hung member")
		}
		c.members[0].hangs.Store(false)
		time.Sleep(2 * failbackInterval)
		if c.failbacks.Load() == 0 {
			t.Error("no failback after the member recovered")
		}
	})
}

// Writes leave a fallback address once that is no longer needed.
func TestWritesFailBack(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		for i, canFailBack := range []bool{false, true} {
			c.canFailBack.Store(canFailBack)
			for began := time.Now(); time.Since(began) < 2*failbackInterval; time.Sleep(leaderIdleTimeout / 2) {
				if _, err := etcd.Put(t.Context(), "k", "v"); err != nil {
					t.Fatal(err)
				}
			}
			if dials := c.leaderDials.Load(); dials != int64(i+1) {
				t.Errorf("%d connections to the leader, want %d", dials, i+1)
			}
		}
	})
}

func TestFailBackAwaitsSlowWrite(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		c.members[0].putDelay.Store(int64(3 * followerDrainTimeout))
		var write sync.WaitGroup
		defer write.Wait()
		write.Go(func() {
			if _, err := etcd.Put(t.Context(), "k", "v"); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(followerDrainTimeout / 2)
		c.canFailBack.Store(true)
		c.remote.failBackWrites(t.Context())
		if c.canFailBack.Load() {
			t.Error("there was no failback")
		}
	})
}

// Renewals share one stream, but none gets the response to another. They follow the leader.
func TestRenewalsShareStream(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		renew := func(what string, m *fakeMember, streams ...int64) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			want, before := m.renewals.Load()+1, m.streams.Load()
			if r, err := etcd.KeepAliveOnce(ctx, 7); err != nil || r.TTL != want {
				t.Fatalf("%s: renewal %d is answered by %v, %v", what, want, r, err)
			}
			if n := m.streams.Load() - before; !slices.Contains(streams, n) {
				t.Errorf("%s: the member has seen %d new streams, want one of %v", what, n, streams)
			}
		}
		first, second := c.members[0], c.members[1]
		renew("the first", first, 1)
		for range 4 {
			time.Sleep(3 * time.Second)
			renew("one after the other", first, 0)
		}
		time.Sleep(3 * time.Second)

		first.delay.Store(int64(time.Second))
		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := etcd.KeepAliveOnce(short, 7); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("an abandoned renewal: %v", err)
		}
		synctest.Wait()
		renew("after one that was given up", first, 1)

		c.closeConn(&c.write)
		synctest.Wait()
		renew("after the connection broke", first, 1, 2) // the first new stream may go with its connection

		first.isFollower.Store(true)
		c.leader.Store(1)
		renew("another member leads", second, 1)

		time.Sleep(leaderIdleTimeout)
		renew("after a long time", second, 1)
	})
}

// The one stream of clientv3's KeepAlive follows the leader too.
func TestKeepAliveFollowsLeader(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		c.members[0].renewals.Store(60) // the TTL
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		renewed, err := etcd.KeepAlive(ctx, 7)
		if err != nil {
			t.Fatal(err)
		}
		<-renewed
		c.members[0].isFollower.Store(true)
		c.leader.Store(1)
		if r := <-renewed; r == nil || c.members[1].renewals.Load() == 0 {
			t.Error("the lease was lost")
		}
	})
}

// clientv3 may resume before the last delivered event. The caller gets no duplicates.
func TestWatchDropsOlderEvents(t *testing.T) {
	f := &resumableWatch{nextRev: 5}
	var delivered []int64
	for _, revisions := range [][]int64{{3, 4}, {4, 5, 6}, {6}, {7}} {
		var r clientv3.WatchResponse
		for _, rev := range revisions {
			r.Events = append(r.Events, &clientv3.Event{Kv: &mvccpb.KeyValue{ModRevision: rev}})
		}
		if f.advance(&r) {
			for _, e := range r.Events {
				delivered = append(delivered, e.Kv.ModRevision)
			}
		}
	}
	if want := []int64{5, 6, 7}; !slices.Equal(delivered, want) {
		t.Errorf("delivered %v, want %v", delivered, want)
	}
}

// Another process of a proxy node may use the leader's reserve, as this process may.
func TestRelayKeepsReserve(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, _ *clientv3.Client) {
		c.members[0].full.Store(true)
		marks, _ := metadata.FromOutgoingContext(space.Reserve(t.Context()))
		if _, err := c.router.RelayCall(metadata.NewIncomingContext(t.Context(), marks),
			pb.KV_Put_FullMethodName, &pb.PutRequest{Key: []byte("k")}); err != nil {
			t.Errorf("a write with the mark: %v", err)
		}
		if _, err := c.router.RelayCall(t.Context(), pb.KV_Put_FullMethodName, &pb.PutRequest{Key: []byte("k")}); space.Cause(err) == nil {
			t.Errorf("a write without the mark: %v", err)
		}
	})
}

// A node closes its remote connection some seconds after its own member has taken over. A read that is still in flight
// there continues at that member.
func TestReadOutlivesItsRemote(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, etcd *clientv3.Client) {
		old := c.router.currentTarget().remote
		c.members[0].delay.Store(int64(100 * time.Millisecond))
		read := make(chan error)
		go func() { _, err := etcd.Get(t.Context(), "k"); read <- err }()
		synctest.Wait()
		next, err := NewRemote(c)
		if err != nil {
			t.Fatal(err)
		}
		defer next.Close()
		c.router.PutRemote(next)
		old.Close()
		if err := <-read; err != nil {
			t.Error(err)
		}
	})
}

// A write whose context expires between two followers fails with a timeout, not with a permanent error.
func TestErrNotLeadingDoesNotLeak(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster, _ *clientv3.Client) {
		ctx, cancel := context.WithCancel(t.Context())
		_, err := callLeader(ctx, c.router.currentTarget().remote, func(context.Context) (bool, error) { cancel(); return false, ErrNotLeading })
		if !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}
