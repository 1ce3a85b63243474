package bootstrap_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/testenv"
)

// startThree bootstraps a three-node cluster that supports membership changes.
func startThree(w *fleet) *raftCluster {
	w.t.Helper()
	w.addAll(3)
	c := w.enableRaft()
	for _, n := range w.all {
		n.start()
	}
	w.until("all are members", 2*time.Second, formed(w.all...))
	return c
}

func (w *fleet) addLateNode(c *raftCluster, i int) *vnode {
	return c.add(w.add(i, 3, "10.0.0.1", "10.0.0.2", "10.0.0.3")).start()
}

// A machine that lost its disk replaces its former member, at the same address.
func TestWipedMachineComesBack(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		time.Sleep(time.Minute)
		for _, n := range w.all { // including the leader
			c.wiped(n).start()
			took := w.until(n.own.Name+" votes again", 10*time.Second, c.votes(w.all...))
			t.Logf("%s: %v, %v", n.own.Name, took, c.stepLog())
		}
	})
}

// The fourth machine is the learner, and replaces a dead voter. The fifth gets advice.
func TestSpareReplacesDeadVoter(t *testing.T) {
	testenv.Long(t)
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		n4 := w.addLateNode(c, 4)
		took := w.until("the fourth is a learner", 8*time.Second, c.isLearner(n4))
		n5 := w.addLateNode(c, 5)
		w.until("the fifth reports a problem", 15*time.Second, func() bool { return n5.hasProblem("copy-taken", "forwards requests") })
		t.Logf("became a learner in %v: %v", took, c.stepLog())
		w.all[0].stop()
		for range 9 * 60 { // extra rounds must not inflate the measured downtime
			w.all[1].driver.PollNow()
			w.all[2].driver.PollNow()
			time.Sleep(time.Second)
		}
		if !slices.Equal(c.stepLog(), []string{"voters 3", "admit n4"}) {
			t.Fatalf("after 9 minutes: %v", c.stepLog())
		}
		took = w.until("the learner is promoted", 5*time.Minute, c.votes(w.all[1], w.all[2], n4))
		t.Logf("after 9 minutes and %v: %v", took, c.stepLog())
		w.until("the fifth is the learner", 10*time.Second, c.isLearner(n5))
		w.all[0].start() // with its old data
		w.until("it knows that it was removed", 10*time.Second,
			func() bool { return w.all[0].raft.expelled.Load() == 1 && w.all[0].driver.Status().Phase == "joining" })
	})
}

// During planned maintenance, no unreachable voter is removed.
func TestPauseKeepsSilentVoter(t *testing.T) {
	testenv.Long(t)
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		n4 := w.addLateNode(c, 4)
		w.until("the fourth is a learner", 8*time.Second, c.isLearner(n4))
		c.withLock(func() { c.paused = true })
		w.all[0].stop()
		time.Sleep(2 * time.Hour)
		if got := c.stepLog(); len(got) != 2 {
			t.Errorf("steps = %v", got)
		}
		w.all[0].start()
		w.until("it votes as before", 10*time.Second, c.votes(w.all[:3]...))
	})
}

// A leaving node remains a voter until it is replaced, and does not rejoin after a restart.
func TestLeaveWithSuccessor(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		n4 := w.addLateNode(c, 4)
		w.until("the fourth is a learner", 8*time.Second, c.isLearner(n4))
		for _, n := range w.all[:3] {
			if c.leads(n) { // the hardest case
				if err := n.driver.Leave(t.Context(), false); err != nil {
					t.Fatal(err)
				}
				rest := slices.DeleteFunc(slices.Clone(w.all), func(x *vnode) bool { return x == n })
				w.until("the others vote", 20*time.Second, c.votes(rest...))
				t.Log(c.stepLog())
				w.until("it is out", 10*time.Second, func() bool { return n.driver.Status().Phase == "left" })
				n.stop()
				n.start()
				time.Sleep(time.Minute)
				if p := n.driver.Status().Phase; p != "left" {
					t.Errorf("after a restart it is %s", p)
				}
				if err := n.driver.Rejoin(t.Context()); err != nil {
					t.Fatal(err)
				}
				w.until("it is a learner", 10*time.Second, c.isLearner(n))
				return
			}
		}
	})
}

// An operator's declaration that a machine is lost takes effect immediately.
func TestMemberDeclaredLost(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		w.all[2].stop()
		time.Sleep(time.Minute)
		c.mu.Lock()
		c.gone = []string{w.all[2].state.ID}
		c.mu.Unlock()
		w.until("it is off the list", 10*time.Second, func() bool { return c.size() == 2 })
		w.all[2].start()
		w.until("it is back", 20*time.Second, c.votes(w.all...))
		w.all[2].stop() // before the declaration would have expired
		time.Sleep(time.Minute)
		if c.size() != 3 {
			t.Errorf("a restart removed the member: %v", c.stepLog())
		}
	})
}

// A new node joins even if it crashes before or after any save.
func TestCrashWhileEntering(t *testing.T) {
	testenv.Long(t)
	for save := 1; save <= 8; save++ {
		for _, how := range []crash{before, after} {
			t.Run(fmt.Sprintf("save=%d,after=%v", save, how == after), func(t *testing.T) {
				virtual(t, func(t *testing.T, w *fleet) {
					c := startThree(w)
					n4 := c.add(w.add(4, 3, "10.0.0.1", "10.0.0.2", "10.0.0.3"))
					n4.crash = func(n int, _ rules.State) crash {
						if n == save {
							return how
						}
						return survives
					}
					n4.start()
					time.Sleep(20 * time.Second)
					if n4.dead() {
						n4.stop()
						n4.start()
					}
					w.until("it is a learner", 10*time.Second, c.isLearner(n4))
					w.until("it knows", 10*time.Second, func() bool { return n4.driver.State().Member })
				})
			})
		}
	}
}

// A start that fails before the member has sent anything is retried with the same raft ID. The ID is discarded only if
// it is not in the member list.
func TestEnteringFails(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		n4 := c.add(w.add(4, 3, "10.0.0.1", "10.0.0.2", "10.0.0.3"))
		n4.raft.failEnter.Store(true)
		n4.start()
		w.until("it is admitted", 8*time.Second, func() bool { return n4.driver.State().RaftID != 0 })
		time.Sleep(10 * time.Second)
		id := n4.driver.State().RaftID
		n4.raft.failEnter.Store(false)
		w.until("it is a learner", 30*time.Second, c.isLearner(n4))
		if now := n4.driver.State().RaftID; now != id {
			t.Errorf("raft ID %x became %x", id, now)
		}
	})
}

// Three reinstalled voters hear of their old cluster from a fourth machine.
func TestClusterIsLost(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		n4 := w.addLateNode(c, 4)
		w.until("the fourth is a learner", 8*time.Second, c.isLearner(n4))
		n4.stop()
		for _, n := range w.all[:3] {
			n.stop()
		}
		lost := &raftCluster{running: map[rules.RaftID]*raftMember{}}
		for _, n := range w.all[:3] {
			lost.wiped(n)
		}
		n4.start()
		for _, n := range w.all[:3] {
			n.start()
		}
		w.until("the loss is reported", 15*time.Minute, func() bool { return w.all[0].hasProblem("cluster-lost", "n4") })
	})
}

// A leader that reaches most voters only by raft, and not by RPC, declares none dead.
func TestLeaderWithoutRPCRemovesNobody(t *testing.T) {
	testenv.Long(t)
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		n4 := w.addLateNode(c, 4)
		w.until("the fourth is a learner", 8*time.Second, c.isLearner(n4))
		c.mu.Lock()
		leader := c.running[c.leader].vnode
		c.mu.Unlock()
		w.mu.Lock()
		w.fault = func(from, to *vnode) linkFault {
			if from == leader && to != n4 {
				return refused
			}
			return connected
		}
		w.mu.Unlock()
		time.Sleep(time.Hour)
		if got := c.stepLog(); len(got) != 2 {
			t.Errorf("steps = %v", got)
		}
	})
}

// A membership change whose response is lost may have been applied, so the next step starts from the current list.
func TestChangeWithoutAnswer(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		time.Sleep(time.Minute)
		n := 0
		c.withLock(func() {
			c.fail = func(rules.Step) (bool, error) {
				n++
				return n%3 == 0, errNoQuorum
			}
		})
		c.wiped(w.all[1]).start()
		w.until("it votes again", 30*time.Second, c.votes(w.all...))
	})
}

// A new leader soon knows which members are up to date, and so safe to stop.
func TestNewLeaderLearnsMemberProgress(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		time.Sleep(time.Minute)
		leader := func() *vnode { return w.all[slices.IndexFunc(w.all, c.leads)] }
		leader().stop()
		w.until("the next one knows", 2*time.Second, func() bool {
			s := leader().driver.Status()
			var id rules.RaftID
			c.withLock(func() { id = c.leader })
			near := 0
			for _, e := range s.List {
				if e.UpToDate {
					near++
				}
			}
			return s.Leader == id && near == 2
		})
	})
}

// A node is removed while it receives its snapshot, for example because it leaves and rejoins immediately. The transfer
// never completes, so the node must request admission again.
func TestRemovedWhileCopying(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		c.snapshotDelay = time.Minute
		n := c.wiped(w.all[2]).start()
		w.until("it is admitted", 10*time.Second, func() bool { return n.driver.Status().Phase == "joining" && n.driver.Status().Running })
		if err := n.driver.Leave(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		w.until("it has left", 10*time.Second, func() bool { return n.driver.Status().Phase == "left" && !n.driver.Status().Running })
		c.snapshotDelay = time.Second
		if err := n.driver.Rejoin(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.until("it votes again", 10*time.Second, c.votes(w.all...))
		t.Log(c.stepLog())
		if kept := n.raft.expelled.Load(); kept != 1 {
			t.Errorf("readmitted %d times, want 1", kept)
		}
	})
}

// The leader publishes an admission before its next round, or the new node would conclude that it was removed.
func TestNewcomerIsListed(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		w.addLateNode(c, 4)
		w.until("it is admitted", 8*time.Second, func() bool { return c.size() == 4 })
		for _, n := range w.all[:3] {
			if a := n.driver.PeerStatus(); a.Leader == a.RunningID && len(a.List) != 4 {
				t.Errorf("the leader's node lists %d members", len(a.List))
			}
		}
	})
}
