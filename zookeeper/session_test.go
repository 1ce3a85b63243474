package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

func TestASessionLastsForItsTimeoutAfterTheLastPacket(t *testing.T) {
	for _, hangsUp := range []bool{false, true} {
		withCluster(t, 1, func(s *testCluster) {
			c, observer := s.port("a").connect(), s.port("b").connect()
			c.do(create("/mine", "", ephemeral))
			s.Elapse(3 * testTimeout)
			c.noPings.Store(true)
			s.Elapse(testTimeout / 3)
			c.do(get("/mine"))
			s.Elapse(testTimeout/8 - 100*time.Millisecond) // too soon for another renewal
			c.do(get("/mine"))
			if hangsUp {
				c.sock.Close()
			}
			observer.do(watch(wire.Exists, "/mine"), watch(wire.GetChildren, "/"))
			s.Elapse(testTimeout + 500*time.Millisecond)
			observer.expectEvents()
			s.Elapse(3 * time.Second)
			observer.expectEvents("deleted /mine", "children /")
			if err := c.handshake(s.port("c").dial()); !errors.Is(err, errExpired) {
				s.Errorf("the session comes back: %v", err)
			}
		})
	}
}

func TestASessionExpiresWhileNoPortRuns(t *testing.T) {
	for _, kib := range []int{0, 80} { // the session is in the log, or in a checkpoint
		withCluster(t, 1, func(s *testCluster) {
			s.quota = smallQuota
			a := s.port("a")
			c := a.connect()
			c.do(create("/mine", "", ephemeral))
			c.fill(kib)
			s.Elapse(time.Second)
			a.Crash()
			s.Elapse(2 * testTimeout)
			if s.port("a").connect().has("/mine") {
				s.Error("the ephemeral znode still exists")
			}
		})
	}
}

func TestNoPacketLetsAClientOutliveItsSession(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		holder, waiter := a.connect(), s.port("b").connect()
		holder.do(create("/lock", "", ephemeral))
		a.Pause() // its calls do not even time out
		s.eventually(2*testTimeout, "the lock is free", func() bool { return !waiter.has("/lock") })
		if trustedUntil := holder.lastRecv.Load().Add(testTimeout * 2 / 3); time.Now().Before(trustedUntil) {
			s.Errorf("the former holder trusts its session for another %v", time.Until(trustedUntil))
		}
	})
}

func TestFailedRenewalDisconnectsInTime(t *testing.T) {
	for name, inject := range map[string]func(p *testPort){
		"no leader":        func(p *testPort) { p.LoseLeader(time.Hour) },
		"a tree that lags": func(p *testPort) { p.holdWatch() },
		"a deposed leader": func(p *testPort) {
			p.onRenewal.Store(new(func(resp *clientv3.LeaseKeepAliveResponse) { resp.RaftTerm-- }))
		},
	} {
		withCluster(t, 1, func(s *testCluster) {
			a, b := s.port("a"), s.port("b")
			c := a.connect()
			c.do(create("/mine", "", ephemeral))
			inject(a)
			b.connect()
			s.eventually(testTimeout/2+time.Second, name+": the node disconnects", c.isClosed)
			c.moveTo(b)
			if !c.has("/mine") {
				s.Errorf("%s: the session has not survived", name)
			}
		})
	}
}

func TestWritesOfOtherKeysAreNoLag(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		c := s.port("a").connect()
		for range 30 {
			s.Server().Put(context.Background(), "other", "")
			s.Elapse(time.Second)
		}
		c.do(get("/"))
	})
}

func TestHandshakes(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		for requested, want := range map[int32]int32{-1: 4000, 5500: 5500, 1 << 30: 40000} {
			c := &client{T: s.T, work: &s.work, hello: wire.Handshake{Timeout: requested}}
			c.moveTo(a)
			if c.hello.Timeout != want || c.hello.HasReadOnly {
				s.Errorf("asked for %d ms, got %+v", requested, c.hello)
			}
			c.hello.Timeout = 40000
			c.moveTo(a)
			if c.hello.Timeout != want {
				s.Errorf("a move has raised the timeout from %d to %d ms, above the lease", want, c.hello.Timeout)
			}
		}
		c := a.connect()
		c.do(create("/mine", "", ephemeral))
		stranger := &client{hello: wire.Handshake{Session: c.hello.Session, Password: make([]byte, passwordBytes)}}
		if err := stranger.handshake(a.dial()); !errors.Is(err, errExpired) || !c.has("/mine") {
			s.Errorf("with a wrong password: %v", err)
		}
		c.hello.LastZxid += 1 << 30
		if err := c.handshake(a.dial()); !errors.Is(err, errExpired) || a.connect().has("/mine") {
			s.Errorf("a client that has seen more than the store has keeps its session: %v", err)
		}
	})
}

func TestTheLeaseOfAClosedSessionServesTheNext(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		first := a.connect()
		first.do(create("/first", "", ephemeral), closeSession)
		second := a.connect()
		second.do(create("/second", "", ephemeral))
		if s.keys(leaseKeys) != 1 || second.has("/first") || !errors.Is(first.handshake(a.dial()), errExpired) {
			s.Errorf("%d leases, or the first session lives", s.keys(leaseKeys))
		}
		third := a.connect()
		s.Elapse(3 * testTimeout)
		if !third.has("/second") {
			s.Error("the second session has ended with the first")
		}
		second.sock.Close()
		s.eventually(2*testTimeout, "the second session expires", func() bool { return !third.has("/second") })
		third.do(closeSession)
		s.eventually(2*spareLeaseTTL, "no lease is left", func() bool { return s.keys(leaseKeys) == 0 })
	})
}

func TestRequestsKeepTheirOrder(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		c := s.port("a").connect()
		reqs := []testRequest{create("/n", "", persistent)}
		for i := range 1500 { // more than fit into an entry or the queue
			reqs = append(reqs, set("/n", fmt.Sprint(i)), get("/n"))
		}
		c.send(reqs...)
		c.expect(wire.OK)
		for i := range 1500 {
			if c.expect(wire.OK).xid != int32(2*i+2) || c.expect(wire.OK).Text() != fmt.Sprint(i) {
				s.Fatalf("write %d or its read is out of order", i)
			}
		}
	})
}

func TestAnEventComesBeforeItsData(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		c := s.port("a").connect()
		c.do(create("/n", "", persistent), watch(wire.GetData, "/n"))
		c.do(set("/n", "x"))
		if fmt.Sprint(c.events) != "[changed /n]" {
			s.Errorf("events before the response: %v", c.events)
		}
	})
}

func TestWatches(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		c, writer := a.connect(), s.port("b").connect()
		add := func(path string, mode int32) testRequest {
			return testRequest{wire.AddWatch, wire.Writer{}.Text(path).Int32(mode)}
		}
		find := func(op wire.Op, path string, kind int32) testRequest {
			return testRequest{op, wire.Writer{}.Text(path).Int32(kind)}
		}

		c.expectError(watch(wire.Exists, "/n"), wire.NoNode)
		c.expectError(watch(wire.GetData, "/m"), wire.NoNode)
		writer.do(create("/n", "", persistent), create("/m", "", persistent), set("/n", "x"))
		c.expectEvents("created /n")

		c.do(watch(wire.GetData, "/n"), watch(wire.GetChildren, "/n"), watch(wire.GetData, "/m"),
			find(wire.CheckWatches, "/m", 2), find(wire.RemoveWatches, "/m", 3))
		c.expectError(find(wire.RemoveWatches, "/m", 3), wire.NoWatcher)
		writer.do(remove("/n"), remove("/m"))
		c.expectEvents("deleted /n")

		c.do(add("/p", 0), add("/r", 1))
		writer.do(create("/p", "", persistent), create("/p/x", "", persistent), set("/p/x", ""), set("/p", ""))
		c.expectEvents("created /p", "children /p", "changed /p")
		writer.do(create("/r", "", persistent), create("/r/x", "", persistent), set("/r/x", ""))
		writer.do(login("digest", "u:p"), createWith("/r/secret", "", persistent, []wire.Grant{{Rights: wire.MayAll, Identity: wire.Identity{Scheme: "auth"}}}))
		c.expectEvents("created /r", "created /r/x", "changed /r/x")

		c.do(closeSession)
		if got := a.mntrValue("zk_watch_count"); got != "0" {
			s.Errorf("%s watches are left", got)
		}
	})
}

func TestMovedSessionGetsMissedEvents(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a, b := s.port("a"), s.port("b")
		c, writer := a.connect(), a.connect()
		c.do(create("/changed", "", persistent), create("/gone", "", persistent), create("/parent", "", persistent), create("/same", "", persistent))
		seen := c.hello.LastZxid
		c.sock.Close()
		writer.do(set("/changed", "x"), remove("/gone"), create("/new", "", persistent), create("/parent/x", "", persistent))
		c.moveTo(b)
		c.do(testRequest{wire.SetWatches2, wire.Writer{}.Int64(seen).Texts([]string{"/changed", "/gone", "/same"}).Texts([]string{"/new", "/later"}).
			Texts([]string{"/parent", "/same"}).Texts([]string{"/new"}).Texts([]string{"/parent"})})
		c.expectEvents("changed /changed", "deleted /gone", "created /new", "children /parent")
		writer.do(set("/same", "x"), create("/later", "", persistent), create("/same/x", "", persistent), set("/new", "x"), set("/parent/x", "x"))
		c.expectEvents("changed /same", "created /later", "children /same", "changed /new", "changed /parent/x")
	})
}

func TestNoClientTakesAllWatches(t *testing.T) {
	var w watches
	long := strings.Repeat("x", 999*256) // counts as 1,000
	for i := range 1024 {
		c := &conn{}
		for n := 0; i < 20 && w.add(c, long+fmt.Sprint(n), dataWatch); n++ {
		}
		if (i == 0 && c.watchCount != 320_000) || (i == 1 && c.watchCount != 64_000) {
			t.Fatalf("client %d has got %d watches", i, c.watchCount)
		}
		for n := 0; n < 5000 && w.add(c, fmt.Sprint(n), dataWatch); n++ {
		}
		if c.watchCount < privateWatches || w.count > maxWatches {
			t.Fatalf("client %d has got %d of %d watches", i, c.watchCount, w.count)
		}
		if i == 1023 {
			if !w.add(c, "0", childWatch) || w.add(c, "other", dataWatch) {
				t.Error("another kind on the same path counts, or another path does not")
			}
			w.removeAll(c)
			if !w.add(c, "other", dataWatch) {
				t.Error("watches that are gone still count")
			}
		}
	}
}

func TestEmptyContainersAreReaped(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		c := s.port("a").connect()
		c.do(testRequest{wire.CreateContainer, create("/locks", "", container).body}, create("/locks/x", "", ephemeral), remove("/locks/x"))
		s.Elapse(reapInterval + time.Second)
		c.expectError(get("/locks"), wire.NoNode)
	})
}

func TestLogins(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		owner, c := a.connect(), a.connect()
		acl := []wire.Grant{{Rights: wire.MayAll, Identity: wire.Identity{Scheme: "auth"}}}
		owner.do(login("ip", ""), login("digest", "bob:password"), createWith("/secret", "", persistent, acl))
		owner.do(createWith("/public", "", persistent, append(acl, wire.Grant{Rights: wire.MayRead, Identity: openACL[0].Identity})))
		c.expectError(get("/secret"), wire.NoAuth)
		c.expectError(watch(wire.Exists, "/secret"), wire.NoAuth)
		readACL := testRequest{wire.GetACL, wire.Writer{}.Text("/public")}
		if full, hidden := owner.do(readACL).Grants()[0].ID, c.do(readACL).Grants()[0].ID; full != digest("bob:password") || hidden != "bob:x" {
			s.Errorf("the owner sees %q, and others %q", full, hidden)
		}
		if got := digest("super:test"); got != "super:D/InIHSb7yEEbrWz8b9l71RjZJU=" {
			s.Errorf("the digest differs from ZooKeeper's: %s", got)
		}
		log, _ := s.Server().Get(context.Background(), logKeys, clientv3.WithPrefix())
		for _, kv := range log.Kvs {
			if strings.Contains(string(kv.Value), "password") {
				s.Error("a password is in the log")
			}
		}
		for _, refused := range []testRequest{login("x509", ""), {op: wire.SASL}, login("digest", strings.Repeat("u", tree.MaxDigestBytes)+":p")} {
			c := a.connect()
			c.expectError(refused, wire.AuthFailed)
			s.eventually(time.Second, "the connection ends", c.isClosed)
		}
	})
}

func TestOddPackets(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		c := a.connect()
		c.expectError(testRequest{op: 16}, wire.Unimplemented) // reconfig
		for _, op := range []wire.Op{tree.OpOpen, tree.OpMove, tree.OpExpire, tree.OpReap} {
			c.expectError(testRequest{op: op}, wire.Unimplemented)
		}
		random := s.Rand()
		for range 3000 {
			op := wire.Op([]int{1 + random.IntN(22), 101, 103 + random.IntN(5)}[random.IntN(3)])
			body := append([]testRequest{
				get("/"),
				create("/a", "", persistent),
				{body: wire.Writer{}.Part(wire.GetData).Text("/")},
			}[random.IntN(3)].body, make([]byte, 40)...)
			body[random.IntN(len(body))] = byte(random.IntN(3) - 1)
			c.send(testRequest{op, body[:random.IntN(len(body))]})
			if _, ok := c.next(); !ok {
				s.Fatalf("operation %d has ended the connection: %v", op, a.problems.Load())
			}
		}
		c.do(create("/large", strings.Repeat("x", defaultMaxRequest-100), persistent))
		c.send(set("/large", strings.Repeat("x", defaultMaxRequest)))
		s.eventually(time.Second, "a packet above the limit ends the connection", c.isClosed)
	})
}

func TestFourLetterCommands(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		a.connect().do(create("/n", "", ephemeral))
		for word, want := range map[string]string{
			"ruok": "imok", "isro": "rw", "srvr": "Node count: 5\n", "stat": "Clients:\n /", "mntr": "zk_ephemerals_count\t1\n",
			"envi": "zookeeper.version=3.9", "conf": "maxSessionTimeout=40000\n", "dump": "knows only ruok",
		} {
			if got := a.command(word); !strings.Contains(got, want) {
				s.Errorf("%s: %q", word, got)
			}
		}
		a.LoseLeader(time.Minute)
		if a.command("srvr") != notServing {
			s.Error("a node without a majority reports that it is serving")
		}
	})
}

func TestAnEventHasTheZxidOfItsWrite(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		c, writer := s.port("a").connect(), s.port("b").connect()
		c.do(create("/n", "", persistent), watch(wire.GetData, "/n"))
		writer.send(set("/n", "x"), set("/n", "y"))
		if event, want := <-c.packets, writer.expect(wire.OK).Stat().Mzxid; event.xid != wire.EventXid || event.zxid != want {
			s.Errorf("the event %+v, for the write %d", event, want)
		}
	})
}

func TestChildrenAreListedInOneOrder(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		c, random := s.port("a").connect(), s.Rand()
		c.do(create("/p", "", persistent))
		exists := map[string]bool{}
		for range 300 {
			name := fmt.Sprint(random.IntN(30))
			change := create("/p/"+name, "", persistent)
			if exists[name] {
				change = remove("/p/" + name)
			}
			if random.IntN(3) == 0 { // a multi that is rolled back
				change = testRequest{
					wire.Multi,
					append(append(wire.Writer{}.Part(change.op), change.body...).Part(wire.Delete), remove("/none").body...).NoMoreParts(),
				}
			} else if exists[name] = !exists[name]; !exists[name] {
				delete(exists, name)
			}
			if got, want := c.do(change, children("/p")).Texts(), slices.Sorted(maps.Keys(exists)); !slices.Equal(got, want) {
				s.Fatalf("children %v, want %v", got, want)
			}
		}
	})
}

func TestTheRefusalOfSASLHasAToken(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		c := s.port("a").connect()
		c.send(testRequest{wire.SASL, wire.Writer{}.Text("")})
		if resp := c.expect(wire.AuthFailed); resp.Bytes() != nil || resp.Truncated() {
			s.Error("Java cannot read the refusal")
		}
	})
}

// Some clients ping only after two thirds of the timeout.
func TestAnEventRenewsTheLeaseForTwoThirdsOfTheTimeout(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		c, writer := s.port("a").connect(), s.port("b").connect()
		c.noPings.Store(true)
		s.Elapse(testTimeout / 4)
		c.do(create("/lock", "", ephemeral), testRequest{wire.AddWatch, wire.Writer{}.Text("/").Int32(0)})
		last := time.Now()
		s.Elapse(testTimeout*2/3 - 100*time.Millisecond)
		writer.do(set("/", "x"))
		s.Elapse(time.Millisecond)
		if len(c.packets) != 1 {
			s.Error("the event waits for a ping")
		}
		for writer.has("/lock") {
			if time.Since(last) > testTimeout*5/3+2*time.Second {
				s.Fatal("events keep the session of a silent client")
			}
			writer.do(set("/", "x"))
			s.Elapse(100 * time.Millisecond)
		}
		if trustedUntil := c.lastRecv.Load().Add(testTimeout * 2 / 3); time.Now().Before(trustedUntil) {
			s.Errorf("the former holder trusts its session for another %v", time.Until(trustedUntil))
		}
	})
}

func TestRenewalsShareOnlyARecentCheck(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		var all []*client
		for range 20 {
			c := a.connect()
			c.noPings.Store(true)
			all = append(all, c)
		}
		s.Elapse(testTimeout / 4)
		before := a.checks.Load()
		for _, c := range all {
			c.do(get("/"))
			s.Elapse(quorumCheckTTL / 5)
		}
		if got := a.checks.Load() - before; got != 4 {
			s.Errorf("20 renewals in 2 s have made %d linearizable reads", got)
		}
	})
}

func TestNoQuorumRejectsNewSessions(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		known := a.connect()
		closedAfter := func(p *testPort, hello wire.Handshake) time.Duration {
			start := time.Now()
			if err := (&client{hello: hello}).handshake(p.dial()); err == nil || errors.Is(err, errExpired) {
				s.Errorf("a node without a majority has answered: %v", err)
			}
			return time.Since(start)
		}
		s.LoseLeader(time.Minute)
		late := s.port("starts without a majority")
		if took := closedAfter(a, known.hello); took > 4*time.Second {
			s.Errorf("a client that came before the node knew has waited for %v", took)
		}
		for range 5 {
			if took := closedAfter(a, wire.Handshake{Timeout: 30000}) + closedAfter(a, known.hello) + closedAfter(late, known.hello); took > 0 {
				s.Errorf("new clients have waited for %v", took)
			}
			s.Elapse(10 * time.Second)
		}
		s.Elapse(10 * time.Second)
		a.connect()
		late.connect()
	})
}

func TestALongSessionIsSafeAtANodeWithALowerBound(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		usual := s.port("usual")
		s.limits.MaxSession = 3 * time.Minute
		a, observer := s.port("a"), usual.connect()
		c := &client{T: s.T, work: &s.work, hello: wire.Handshake{Timeout: 1 << 30}}
		c.moveTo(a)
		if c.hello.Timeout != 180_000 || !strings.Contains(a.command("conf"), "maxSessionTimeout=180000\n") {
			s.Fatalf("the timeout is %d ms", c.hello.Timeout)
		}
		c.do(create("/lock", "", ephemeral))
		c.sock.Close()
		s.Elapse(179 * time.Second)
		c.moveTo(usual)
		if c.hello.Timeout != 40_000 || !c.has("/lock") {
			s.Errorf("after the move the timeout is %d ms, or the lock is gone", c.hello.Timeout)
		}
		c.sock.Close()
		s.eventually(190*time.Second, "the session expires", func() bool { return !observer.has("/lock") })
	})
}

func TestStreamIsReusedOnlyAfterResponse(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		c := a.connect()
		s.Elapse(testTimeout)
		if a.streams.Load() != 1 {
			s.Errorf("eight renewals have opened %d streams", a.streams.Load())
		}
		a.onRenewal.Store(new(func(*clientv3.LeaseKeepAliveResponse) {
			a.onRenewal.Store(nil)
			time.Sleep(2 * time.Second)
		}))
		for a.onRenewal.Load() != nil {
			s.Elapse(100 * time.Millisecond)
		}
		s.Elapse(2*time.Second + 10*time.Millisecond) // the next renewal is due at once
		c.do(get("/"))
		if a.streams.Load() != 2 {
			s.Errorf("after a late response there were %d streams", a.streams.Load())
		}
	})
}

func TestALeaseThatIsGoneCoversNothing(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		p := newPort(s.Server(), Options{}, bounds.ZooKeeper{})
		server := newServer(s.Context(), p)
		defer server.fail(nil)
		if _, err := server.keepAlive(s.Context(), 7, true); p.leaseClient == nil || !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			s.Errorf("through %T: %v", p.leaseClient, err)
		}
	})
}
