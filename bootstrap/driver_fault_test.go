package bootstrap_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/testenv"
)

// TestDriverClustersMeet forms two isolated clusters, and then connects them.
func TestDriverClustersMeet(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		a := w.add(1, 1, "10.0.0.1").start()
		b := w.add(2, 1, "10.0.0.2").start()
		w.until("each is a cluster", time.Second, func() bool { return len(members(w)) == 2 })
		b.driver.OnProbe(rpc.Caller{ID: a.own.Advertise.ID, Boot: "b", RPC: a.own.Advertise.RPC})
		w.until("both report the foreign cluster", 10*time.Second,
			func() bool { return a.hasProblem("foreign-cluster", "n2") && b.hasProblem("foreign-cluster", "n1") })
		if !a.isRunning() || !b.isRunning() {
			t.Error("a cluster was stopped")
		}
	})
}

// TestDriverClonedDisk runs a node and a copy of its disk on another machine: both stop
// their member. A disk that was rolled back stops its own.
func TestDriverClonedDisk(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		for _, n := range w.addAll(3) {
			n.start()
		}
		w.until("all are members", 3*time.Second, formed(w.all...))
		original := w.all[0]
		original.stop()
		disk, old := original.state, original.state
		original.start()
		w.until("it runs again", 10*time.Second, formed(w.all...))
		time.Sleep(30 * time.Second) // the others have seen the new start
		if !original.isRunning() || original.driver.Status().Phase != "member" {
			t.Fatalf("a restart was mistaken for a clone:\n%s", w)
		}

		clone := w.add(9, 3, "10.0.0.1", "10.0.0.2", "10.0.0.3")
		clone.state = disk
		clone.dir = rules.DataPresent
		clone.roster = original.roster
		clone.own.Advertise.ID = disk.ID
		clone.start()
		w.until("both are blocked", 30*time.Second, func() bool {
			return clone.driver.Status().Phase == "blocked" && original.driver.Status().Phase == "blocked" && !clone.isRunning() && !original.isRunning()
		})
		if !slices.Contains(original.events, "blocked") {
			t.Errorf("events = %v", original.events)
		}
		clone.stop()
		original.stop()
		original.start()
		w.until("the real one runs after a restart", 30*time.Second, func() bool { return original.isRunning() && original.driver.Status().Phase == "member" })

		time.Sleep(30 * time.Second)
		if !original.isRunning() {
			t.Errorf("it was blocked again:\n%s", w)
		}

		original.stop()
		old.Starts = 0
		original.state = old
		original.start()
		w.until("the old disk is blocked", 10*time.Second, func() bool { return original.hasProblem("disk-old", "") && !original.isRunning() })
		w.assertOneCluster()
	})
}

// A disk that was rolled back by one start stays blocked after the nodes that have reported it are gone.
func TestDiskCopiedOutlastsReporter(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		for _, n := range w.addAll(3) {
			n.start()
		}
		w.until("all are members", 20*time.Second, formed(w.all...))
		rolledBack := w.all[0]
		rolledBack.stop()
		disk := rolledBack.state
		rolledBack.start()
		time.Sleep(30 * time.Second) // the others have seen the new start
		rolledBack.stop()
		rolledBack.state = disk
		rolledBack.start()
		blocked := func() bool { return rolledBack.hasProblem("disk-copied", "") && !rolledBack.isRunning() }
		w.until("it is blocked", 30*time.Second, blocked)
		for _, n := range w.all[1:] {
			n.stop()
		}
		time.Sleep(time.Hour)
		if !blocked() {
			t.Errorf("it runs again:\n%s", w)
		}
	})
}

// TestDriverRetries has a machine that refuses to start the member, and one
// that cannot save.
func TestDriverRetries(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		w.addAll(3)
		a, b := w.all[0], w.all[1]
		a.startErr = errors.New("port in use")
		full := true
		b.crash = func(_ int, s rules.State) crash {
			if full && s.Pledge != nil {
				b.mu.Unlock() // not a crash: only an error
				b.mu.Lock()
				return before
			}
			return survives
		}
		for _, n := range w.all {
			n.start()
		}
		time.Sleep(2 * time.Second)
		if s := b.driver.State(); s.Pledge != nil {
			t.Errorf("published state that was not saved: %+v", s)
		}
		w.until("the save error is reported", 5*time.Second, func() bool { return b.hasProblem("state-write", "") })
		b.mu.Lock()
		full, b.crashed = false, false
		b.mu.Unlock()
		w.until("the start error is reported", 40*time.Second, func() bool { return a.hasProblem("member-start", "port in use") })
		a.mu.Lock()
		a.startErr = nil
		a.mu.Unlock()
		w.until("all are members", 20*time.Second, formed(w.all...))
		if a.hasProblem("member-start", "") || b.hasProblem("state-write", "") {
			t.Errorf("the problems were not cleared:\n%s", w)
		}
	})
}

// A save fails just as a peer returns, and that peer then leaves permanently. The problem must still clear.
func TestSaveProblemClears(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		w.addAll(3)
		b, c := w.all[1], w.all[2]
		for _, n := range w.all {
			n.start()
		}
		w.until("all are members", 20*time.Second, formed(w.all...))
		c.stop()
		b.mu.Lock()
		b.crash = func(int, rules.State) crash { return before }
		b.mu.Unlock()
		c.start()
		w.until("the save error is reported", 20*time.Second, func() bool { return b.hasProblem("state-write", "") })
		c.stop()
		time.Sleep(10 * time.Second)
		b.mu.Lock()
		b.crash, b.crashed = nil, false
		b.mu.Unlock()
		w.until("the save error is cleared", time.Minute, func() bool { return !b.hasProblem("state-write", "") })
	})
}

// A node that cannot save its state still stops its member when it finds a clone of its disk.
func TestStopNeedsNoSave(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		for _, n := range w.addAll(3) {
			n.start()
		}
		w.until("all are members", 20*time.Second, formed(w.all...))
		original, other := w.all[0], w.all[2]
		other.stop()
		original.mu.Lock()
		original.crash = func(int, rules.State) crash { return before }
		disk := original.state
		original.mu.Unlock()
		other.start()
		w.until("the save error is reported", 20*time.Second, func() bool { return original.hasProblem("state-write", "") })

		clone := w.add(9, 3, "10.0.0.1", "10.0.0.2", "10.0.0.3")
		clone.state, clone.dir, clone.roster = disk, rules.DataPresent, original.roster
		clone.own.Advertise.ID = disk.ID
		clone.start()
		w.until("the original stops its member", time.Minute, func() bool { return !original.isRunning() })
	})
}

// TestDriverUnderFaults injects random partitions and crashes. Afterwards exactly one cluster must form.
func TestDriverUnderFaults(t *testing.T) {
	for seed := range testenv.Cases(24) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			virtual(t, func(t *testing.T, w *fleet) {
				r := rand.New(rand.NewPCG(uint64(seed), 1))
				w.addAll(3 + 2*(seed%2))
				links := map[[2]*vnode]linkFault{}
				w.fault = func(from, to *vnode) linkFault { return links[[2]*vnode{from, to}] }
				for range 60 {
					w.mu.Lock()
					a, b := w.all[r.IntN(len(w.all))], w.all[r.IntN(len(w.all))]
					if a != b {
						links[[2]*vnode{a, b}] = linkFault(r.IntN(3))
					}
					w.mu.Unlock()
					n := w.all[r.IntN(len(w.all))]
					switch {
					case n.driver == nil || n.dead():
						n.stop()
						n.start()
					case r.IntN(4) == 0:
						n.stop()
					case r.IntN(3) == 0:
						n.mu.Lock()
						at, how := n.saves+1+r.IntN(2), crash(1+r.IntN(2))
						n.crash = func(save int, _ rules.State) crash {
							if save == at {
								return how
							}
							return survives
						}
						n.mu.Unlock()
					}
					time.Sleep(time.Duration(r.Int64N(int64(1500 * time.Millisecond))))
				}
				w.mu.Lock()
				clear(links)
				w.mu.Unlock()
				for _, n := range w.all {
					n.mu.Lock()
					n.crash = nil
					n.mu.Unlock()
					if n.driver == nil || n.dead() {
						n.stop()
						n.start()
					}
				}
				w.until("all are members in the end", 3*time.Minute, formed(w.all...))
				w.assertOneCluster()
			})
		})
	}
}

// TestDriverLongName has a node whose name and version are longer than others read.
func TestDriverLongName(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		w.addAll(3)
		w.all[0].own.Name, w.all[0].own.Version = strings.Repeat("ä", 200), "v1.0.0+"+strings.Repeat("a", 60)
		for _, n := range w.all {
			n.start()
		}
		w.until("all are members", 20*time.Second, formed(w.all...))
	})
}

// A clone that has reached the other nodes blocks its original, which names the clone even after that is off.
func TestOriginalNamesItsClone(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		for _, n := range w.addAll(3) {
			n.start()
		}
		w.until("all are members", 3*time.Second, formed(w.all...))
		original := w.all[0]
		clone := w.add(9, 3, "10.0.0.1", "10.0.0.2", "10.0.0.3")
		clone.state = original.driver.State()
		clone.dir = rules.DataPresent
		clone.roster = original.roster
		clone.own.Advertise.ID = clone.state.ID
		clone.start()
		time.Sleep(25 * time.Second)
		clone.stop()
		time.Sleep(time.Minute)
		if original.isRunning() || !original.hasProblem("disk-old", "has run at 10.0.0.9") {
			t.Errorf("%v\n%s", original.driver.Status().Problems, w)
		}
	})
}
