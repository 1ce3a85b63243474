package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

const smallQuota = 1 << 20 // its log is cut at 64 KiB

func isEntry(_ context.Context, key string) bool { return strings.HasPrefix(key, logKeys) }

func versionOf(p packet) int32 { p.Bytes(); return p.Stat().Version }

func TestRetriedEntryIsAppliedOnce(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		c := a.connect()
		c.do(create("/n", "", persistent))
		release := a.holdWatch()
		var tries atomic.Int64
		a.tap(func(ctx context.Context, _ string, commit commit) (*clientv3.TxnResponse, error) {
			resp, err := commit(ctx)
			if tries.Add(1) <= 2 {
				return nil, errors.New("the answer is lost")
			}
			return resp, err
		})
		c.send(set("/n", "x"))
		s.eventually(time.Second, "three tries", func() bool { return tries.Load() >= 3 })
		release()
		c.expect(wire.OK)
		if got := versionOf(c.do(syncRequest, get("/n"))); got != 1 {
			s.Errorf("the write was applied %d times", got)
		}
	})
}

func TestLateAttemptAfterCheckpointIsIgnored(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		s.quota = smallQuota
		a := s.port("a")
		c := a.connect()
		c.do(create("/n", "", persistent))
		late := make(chan commit, 1)
		a.tap(func(ctx context.Context, _ string, commit commit) (*clientv3.TxnResponse, error) {
			a.onTxn.Store(nil)
			late <- commit
			return nil, context.DeadlineExceeded
		})
		c.do(set("/n", "x"))
		c.fill(80)
		s.eventually(5*time.Second, "a checkpoint", func() bool { return s.keys(logKeys) == 0 })
		if resp, err := (<-late)(context.Background()); err != nil || resp.Succeeded {
			s.Errorf("the late attempt was committed (%v)", err)
		}
	})
}

func TestALateWriteDoesNotOvertakeTheNextConnection(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a, b := s.port("a"), s.port("b")
		c := a.connect()
		c.do(create("/n", "", persistent))
		end := a.refuse(isEntry)
		c.send(set("/n", "old"))
		s.Elapse(time.Second)
		former := &client{packets: c.packets}
		c.moveTo(b)
		c.do(set("/n", "new"))
		end()
		s.Elapse(3 * time.Second)
		if got := c.do(syncRequest, get("/n")).Text(); got != "new" || !former.isClosed() {
			s.Errorf("the znode has %q; the former connection is closed: %v", got, former.isClosed())
		}
	})
}

func TestAbandonedMoveHasNoEffect(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a, b := s.port("a"), s.port("b")
		c := a.connect()
		b.connect()
		end := b.refuse(isEntry)
		if err := c.handshake(b.dial()); err == nil {
			s.Fatal("a node that cannot write has taken the session")
		}
		c.moveTo(a)
		end()
		s.Elapse(3 * time.Second)
		c.do(create("/n", "", persistent))
	})
}

func TestANodeThatLagsTakesASessionWhenItHasCaughtUp(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a, b := s.port("a"), s.port("b")
		b.connect()
		release := b.holdWatch()
		c := a.connect()
		c.do(create("/n", "x", persistent))
		time.AfterFunc(time.Second, release)
		c.moveTo(b)
		c.do(get("/n"))
	})
}

func TestACheckpointReplacesTheLog(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a, b := s.port("a"), s.port("b")
		c, other := a.connect(), b.connect()
		noise := make([]byte, 700<<10) // two of them need several parts
		for _, path := range []string{"/x", "/y"} {
			rand.NewChaCha8([32]byte{path[1]}).Read(noise)
			c.do(create(path, string(noise), ephemeral))
		}
		s.eventually(5*time.Second, "a checkpoint", func() bool { return s.keys(logKeys) == 0 })
		c.do(create("/after", "", persistent))
		late := s.port("late")
		c.moveTo(late)
		if got := c.do(get("/after"), get("/y")); got.Text() != string(noise) || got.Stat().Owner != c.hello.Session || s.keys(treeKeys) != 3 {
			s.Errorf("another znode came out of %d parts", s.keys(treeKeys))
		}
		if other.isClosed() || b.mntrValue("zk_quorate_tree_sum") != late.mntrValue("zk_quorate_tree_sum") {
			s.Error("the checkpoint has disturbed another node")
		}
	})
}

func TestACheckpointThatStallsIsOvertaken(t *testing.T) {
	for _, stalls := range []string{treeKeys, baseKey} {
		withCluster(t, 1, func(s *testCluster) {
			s.quota = smallQuota
			a := s.port("a")
			c := a.connect()
			end := a.refuse(func(_ context.Context, key string) bool {
				return strings.HasPrefix(key, stalls) || (key == cutKey && s.keys(portKeys) > 1)
			})
			c.fill(80)
			s.Elapse(time.Second)
			c.do(create("/kept", "", persistent))
			s.port("b")
			s.eventually(2*cutTimeout, "the other node's checkpoint", func() bool { return s.keys(logKeys) == 0 })
			end()
			s.Elapse(5 * time.Second)
			if !s.port("c").connect().has("/kept") || s.keys(treeKeys) != 1 || c.isClosed() {
				s.Errorf("the stalled checkpoint has done harm; there are %d parts", s.keys(treeKeys))
			}
		})
	}
}

func TestWhenTheLogIsCut(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		log  logState
		want bool
	}{
		"a short log":                   {logState{sinceCut: 1 << 20}, false},
		"a long log":                    {logState{sinceCut: 1<<20 + 1}, true},
		"shorter than the checkpoint":   {logState{sinceCut: 2 << 20, base: base{bytes: 3 << 20}}, false},
		"after the quota was lowered":   {logState{sinceCut: 9 << 20, base: base{bytes: 30 << 20}}, true},
		"a checkpoint is under way":     {logState{beforeCut: 2 << 20, unfinished: 1, lastProgress: now.Add(-9 * time.Second)}, false},
		"it has stalled":                {logState{beforeCut: 2 << 20, unfinished: 1, lastProgress: now.Add(-10 * time.Second)}, true},
		"the third gets four times 10s": {logState{beforeCut: 2 << 20, unfinished: 3, lastProgress: now.Add(-39 * time.Second)}, false},
		"but not for ever":              {logState{beforeCut: 2 << 20, unfinished: 99, lastProgress: now.Add(-6 * time.Minute)}, true},
	} {
		if got := c.log.cutDue(now, defaultQuota); got != c.want {
			t.Errorf("%s: due is %v", name, got)
		}
	}
}

func TestDivergedNodeReloads(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		s.quota = smallQuota
		a, b := s.port("a"), s.port("b")
		c, diverged := a.connect(), b.connect()
		b.refuse(func(_ context.Context, key string) bool { return key == cutKey })
		garble := func(_ context.Context, resp *clientv3.WatchResponse) {
			resp.Events = slices.Clone(resp.Events)
			for i, e := range resp.Events {
				garbled := []byte(strings.ReplaceAll(string(e.Kv.Value), "/right", "/wrong"))
				resp.Events[i] = &clientv3.Event{Type: e.Type, Kv: &mvccpb.KeyValue{Key: e.Kv.Key, ModRevision: e.Kv.ModRevision, Value: garbled}}
			}
		}
		b.onWatchResponse.Store(&garble)
		c.do(create("/right", "", persistent))
		if !diverged.has("/wrong") {
			s.Fatal("the entry was not garbled")
		}
		c.fill(80)
		s.eventually(5*time.Second, "the node disconnects", diverged.isClosed)
		diverged.moveTo(b)
		if !diverged.has("/right") {
			s.Error("the diverged tree was not reloaded")
		}
	})
}

func TestAWatchThatEndsIsResumed(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a, b := s.port("a"), s.port("b")
		c, writer := a.connect(), b.connect()
		end := func(_ context.Context, resp *clientv3.WatchResponse) {
			a.onWatchResponse.Store(nil)
			*resp = clientv3.WatchResponse{Canceled: true}
		}
		a.onWatchResponse.Store(&end)
		loads := a.loads.Load()
		writer.do(create("/n", "", persistent))
		if !c.has("/n") || a.loads.Load() != loads {
			s.Error("the entry is lost, or the tree was loaded again")
		}
	})
}

func TestRemovedDataLeavesAnEmptyTree(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		c := a.connect()
		c.do(create("/n", "", persistent))
		s.Server().Delete(context.Background(), "", clientv3.WithPrefix())
		s.eventually(time.Second, "the node disconnects", c.isClosed)
		if err := c.handshake(a.dial()); !errors.Is(err, errExpired) || a.connect().has("/n") {
			s.Errorf("the tree or the session is still there: %v", err)
		}
	})
}

func TestDataThatCannotBeUsedClosesThePort(t *testing.T) {
	for advice, value := range map[string][]byte{
		"update this node": wire.Writer{}.Int32(fragmentFormat + 1),
		"corrupt":          []byte("junk"),
	} {
		withCluster(t, 1, func(s *testCluster) {
			a := s.port("a")
			c := a.connect()
			cut, _ := s.Server().Get(context.Background(), cutKey)
			key := logKeys + hex(cut.Kvs[0].ModRevision) + "/other"
			s.Server().Put(context.Background(), key, string(value))
			s.Elapse(time.Minute)
			if !c.isClosed() || !a.hasProblem("zookeeper-closed", advice) || a.command("ruok") != "" {
				s.Errorf("the port still serves, with the problems %v", a.problems.Load())
			}
			s.Server().Delete(context.Background(), key)
			s.eventually(2*reloadDelay, "the problem clears", func() bool { return !a.hasProblem("zookeeper-closed", "") })
			a.connect()
		})
	}
}

func TestKeysThatWereCopiedAreRefused(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		a.connect().do(create("/n", "", persistent))
		a.stop()
		all, _ := s.Server().Get(context.Background(), rootKey, clientv3.WithPrefix())
		for _, kv := range all.Kvs { // as a mirror does, which loses the order of the entries
			s.Server().Put(context.Background(), string(kv.Key), string(kv.Value))
		}
		b := s.port("b")
		s.eventually(time.Second, "a problem", func() bool { return b.hasProblem("zookeeper-closed", "copied") })
	})
}

func TestAPanicClosesOnlyThePort(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		c := a.connect()
		poison := func(_ context.Context, resp *clientv3.WatchResponse) { resp.Events = []*clientv3.Event{nil} }
		a.onWatchResponse.Store(&poison)
		c.send(create("/n", "", persistent))
		s.eventually(time.Second, "a problem", func() bool { return a.hasProblem("zookeeper-closed", "bug") })
		if !c.isClosed() {
			s.Error("the connection is still open")
		}
	})
}

func TestEachNodeRecordsItsFormat(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		s.port("a").connect()
		if resp, _ := s.Server().Get(context.Background(), "zookeeper/port/a"); len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != "2" {
			s.Errorf("the format key: %v", resp.Kvs)
		}
	})
}

// A full store accepts only the writes that may use its reserve.
func TestLocksAreReleasedWhileTheStoreIsFull(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		s.quota = smallQuota
		a, b := s.port("a"), s.port("b")
		stuck := a.connect()
		releases := a.connect()
		closes := a.connect()
		dies := a.connect()
		releases.do(create("/released", "", ephemeral))
		closes.do(create("/closed", "", ephemeral))
		dies.do(create("/expired", "", ephemeral))
		stuck.fill(80)
		var refused atomic.Int64
		full := func(ctx context.Context, _ string) bool { return !space.MayUseReserve(ctx) && refused.Add(1) > 0 }
		endA, endB := a.refuse(full), b.refuse(full)
		stuck.send(create("/later", "", persistent), remove("/later"))
		s.Elapse(time.Second)
		releases.do(remove("/released"))
		closes.do(closeSession)
		dies.sock.Close()
		s.Elapse(time.Minute)
		c := a.connect()
		c.moveTo(b)
		if got := c.do(login("digest", "u:p"), children("/")).Texts(); len(got) != 1 || s.keys(treeKeys) == 0 || refused.Load() > 150 {
			s.Errorf("znodes %v, %d parts of a checkpoint, %d tries of the refused entry", got, s.keys(treeKeys), refused.Load())
		}
		endA()
		endB()
		stuck.expect(wire.OK)
		stuck.expect(wire.OK) // the delete has not overtaken the create
	})
}

func TestAWriteDoesNotOvertakeADelete(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		c := a.connect()
		c.do(create("/n", "", persistent))
		time.AfterFunc(time.Second, a.refuse(func(ctx context.Context, _ string) bool { return space.MayUseReserve(ctx) }))
		c.do(remove("/n"), create("/n", "", persistent))
	})
}

func TestAFloodIsSlowedDownAndNotStopped(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		s.quota = smallQuota
		ports := []*testPort{s.port("a"), s.port("b"), s.port("c")}
		ports[0].connect().do(create("/n", "", persistent))
		var written [3]atomic.Int64
		var floods sync.WaitGroup
		start := time.Now()
		for i, flood := range []testRequest{set("/n", strings.Repeat("x", 4<<10)),
			set("/n", strings.Repeat("y", 4<<10)), remove("/" + strings.Repeat("z", 4<<10))} {
			c := ports[i].connect()
			floods.Go(func() {
				for ok := true; ok && time.Since(start) < 3*time.Minute && written[i].Load() < 2*smallQuota; written[i].Add(4 << 10) {
					c.send(flood)
					_, ok = c.next()
				}
			})
		}
		s.Elapse(time.Minute)
		sentAt := time.Now()
		ports[0].connect()
		if time.Since(sentAt) > 0 || !ports[0].hasProblem("zookeeper-paced", "slowed down") {
			s.Errorf("a session took %v; problems: %v", time.Since(sentAt), ports[0].problems.Load())
		}
		floods.Wait()
		each := []int64{written[0].Load(), written[1].Load(), written[2].Load()}
		const budget = smallQuota / 4 // one as a burst, and one for each minute
		if sum := each[0] + each[1] + each[2]; sum > 9*budget/2 || sum < 3*budget || slices.Min(each) < budget/3 {
			s.Errorf("in three minutes the nodes have written %v bytes, with a budget of %d", each, budget)
		}
		s.eventually(3*time.Minute, "the problem clears", func() bool { return !ports[0].hasProblem("zookeeper-paced", "") })
	})
}

func TestLogLeavesSpaceForCheckpoint(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		s.quota = smallQuota
		a := s.port("a")
		c := a.connect()
		end := a.refuse(func(_ context.Context, key string) bool { return key == cutKey })
		c.do(create("/n", "", persistent))
		c.send(slices.Repeat([]testRequest{set("/n", strings.Repeat("x", 16<<10))}, 40)...)
		s.Elapse(3 * time.Minute)
		if got := len(c.packets); got > 17 || !a.hasProblem("zookeeper-paced", "checkpoint") {
			s.Errorf("%d writes of 16 KiB went into the log; problems: %v", got, a.problems.Load())
		}
		end()
		for range 40 {
			c.expect(wire.OK)
		}
	})
}

func TestAFullTreeAndUnequalQuotasAreShown(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		large := s.port("large")
		s.quota = smallQuota
		small := s.port("small")
		c := small.connect()
		c.expectError(create("/a", strings.Repeat("x", smallQuota-100), persistent), wire.SystemError)
		if got := small.mntrValue("zk_quorate_log_bytes"); len(got) > 3 {
			s.Errorf("a write that can never fit has made the log %s bytes long", got)
		}
		s.eventually(time.Second, "a problem", func() bool { return small.hasProblem("app-quota", "128KiB") })
		c.do(create("/a", strings.Repeat("x", 100<<10), persistent))
		c.expectError(create("/b", strings.Repeat("x", 100<<10), persistent), wire.SystemError)
		s.eventually(time.Second, "problems on the other node", func() bool {
			return large.hasProblem("app-quota", "full") && large.hasProblem("zookeeper-quotas", "64MiB, and on another node 1MiB")
		})
	})
}

// Clients pipeline numbered creates through three ports, while calls are lost, arrive late or fail, watches end,
// history is compacted, and ports crash.
func TestNothingIsLostOrDoubledUnderFaults(t *testing.T) {
	testenv.Long(t)
	withCluster(t, 8, func(s *testCluster) {
		s.quota = smallQuota / 2
		var ports [3]atomic.Pointer[testPort]
		for i := range ports {
			ports[i].Store(s.port(fmt.Sprint("p", i)))
		}
		ports[0].Load().connect().do(create("/q", "", persistent), create("/pad", "", persistent), closeSession)
		s.Faults()
		acknowledged := make([][]string, 3)
		var writers sync.WaitGroup
		for w := range acknowledged {
			random := rand.New(rand.NewPCG(uint64(s.Seed()), uint64(w)))
			writers.Go(func() {
				c := &client{T: s.T, work: &s.work, hello: wire.Handshake{Timeout: 40000}}
				for n := 0; n < 90; time.Sleep(time.Duration(random.IntN(1000)) * time.Millisecond) {
					if err := c.handshake(ports[random.IntN(3)].Load().dial()); errors.Is(err, errExpired) {
						c.hello = wire.Handshake{Timeout: 40000}
					} else if err == nil {
						var reqs []testRequest
						for i := range 6 {
							reqs = append(reqs, create("/q/", fmt.Sprintf("%d-%03d", w, n+i), sequential), set("/pad", strings.Repeat("x", 500)))
						}
						c.send(reqs...)
						for i := range random.IntN(len(reqs) + 1) { // the rest is in flight while the session moves
							if p, ok := c.next(); ok && p.code == wire.OK && i%2 == 0 {
								acknowledged[w] = append(acknowledged[w], fmt.Sprintf("%d-%03d", w, n+i/2))
							}
						}
						n += 6
					}
				}
			})
		}
		for range 3 {
			s.Elapse(5 * time.Second)
			i := s.Rand().IntN(3)
			ports[i].Load().Crash()
			ports[i].Store(s.port(fmt.Sprint("p", i)))
		}
		writers.Wait()
		s.Heal()
		s.Elapse(2 * time.Minute)

		c := s.port("fresh").connect()
		stored := make([][]string, 3)
		for _, name := range slices.Sorted(slices.Values(c.do(children("/q")).Texts())) {
			data := c.do(get("/q/" + name)).Text()
			w := data[0] - '0'
			if len(stored[w]) > 0 && data <= stored[w][len(stored[w])-1] {
				s.Errorf("%s comes after %v", data, stored[w])
			}
			stored[w] = append(stored[w], data)
		}
		for w, all := range acknowledged {
			if lost := slices.DeleteFunc(slices.Clone(all),
				func(data string) bool { return slices.Contains(stored[w], data) }); len(lost) > 0 || len(all) == 0 {
				s.Errorf("of %d acknowledged creates, these are lost: %v", len(all), lost)
			}
		}
		s.Elapse(time.Second)
		want := s.port("judge").mntrValue("zk_quorate_tree_sum")
		for i := range ports {
			if got := ports[i].Load().mntrValue("zk_quorate_tree_sum"); got != want || s.keys(treeKeys) == 0 {
				s.Errorf("port %d has the checksum %q, not %q; the checkpoint has %d parts", i, got, want, s.keys(treeKeys))
			}
		}
	})
}

func TestReadErrorIsNotCorruption(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		ctx, a := context.Background(), s.port("a")
		a.connect().do(create("/x", randomData(600<<10), persistent), set("/x", randomData(601<<10)))
		s.eventually(5*time.Second, "a checkpoint", func() bool { return s.keys(logKeys) == 0 })
		parts, _ := s.Server().Get(ctx, treeKeys, clientv3.WithPrefix())
		last := parts.Kvs[1]

		a.failsGet.Store(new(string(last.Key)))
		compacted := func(_ context.Context, resp *clientv3.WatchResponse) {
			a.onWatchResponse.Store(nil)
			*resp = clientv3.WatchResponse{CompactRevision: 1}
		}
		a.onWatchResponse.Store(&compacted)
		s.port("b")
		s.Elapse(time.Second)
		if a.failsGet.Load() != nil || a.hasProblem("zookeeper-closed", "") || !a.connect().has("/x") {
			s.Errorf("after a read that failed: %v", a.problems.Load())
		}

		last.Value[len(last.Value)-5]++ // gzip's checksum
		s.Server().Put(ctx, string(last.Key), string(last.Value))
		changed := s.port("changed")
		s.eventually(time.Second, "a wrong checksum shows", func() bool { return changed.hasProblem("zookeeper-closed", "corrupt") })
		s.Server().Delete(ctx, rootKey, clientv3.WithRange(treeKeys))
		alone := s.port("alone")
		s.eventually(time.Second, "parts without a base show", func() bool { return alone.hasProblem("zookeeper-closed", "missing") })
	})
}
