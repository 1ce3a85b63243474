package node_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// voterAndLearner returns two machines with one vote. The learner has the key "before".
func voterAndLearner(t *testing.T) (c *nodetest.Machines, voter, spare int) {
	t.Helper()
	c = nodetest.Cluster(t, 2, node.Config{Voters: 1})
	eventually(t, "there is a voter and a learner", c.Node(0), func() bool {
		spare = slices.IndexFunc(c.Nodes(), func(n *node.Node) bool { return roles(n)[n.Status().Name] == "learner" })
		return spare >= 0 && c.Node(spare).Status().Phase == node.Running && roles(c.Node(1 - spare))[c.Config(spare).Name] == "learner"
	})
	if err := c.Node(spare).Settled(testContext(t, time.Minute)); err != nil {
		t.Fatal(err)
	}
	putKey(t, c.Node(spare), "before")
	return c, 1 - spare, spare
}

func putKey(t *testing.T, n *node.Node, key string) {
	t.Helper()
	eventually(t, "a write succeeds", n, func() bool {
		_, err := n.Etcd().Put(testContext(t, 2*time.Second), key, "")
		return err == nil
	})
}

// awaitKeys waits until n serves exactly these keys, of those that the tests of take-overs write.
func awaitKeys(t *testing.T, n *node.Node, want ...string) {
	t.Helper()
	eventually(t, fmt.Sprint("it has the keys ", want), n, func() bool {
		for _, key := range []string{"before", "old", "new"} {
			if r, err := n.Etcd().Get(testContext(t, 2*time.Second), key); err != nil || len(r.Kvs) == 1 != slices.Contains(want, key) {
				return false
			}
		}
		return true
	})
}

// mustTakeOver retries the take-over until the node accepts it. On a busy machine a port of the test's network may
// seem open for a moment.
func mustTakeOver(t *testing.T, n *node.Node, lost ...string) (report node.TakeOverReport) {
	t.Helper()
	for ctx := testContext(t, time.Minute); ; {
		report, err := n.TakeOverAtOnce(ctx, lost...)
		if err == nil {
			return report
		}
		if ctx.Err() != nil || (refusalCode(err) != "take-over-answers" && refusalCode(err) != "take-over-needless") {
			t.Fatal(err)
		}
	}
}

func refusalCode(err error) string {
	if p, ok := errors.AsType[*node.Error](err); ok && errors.Is(err, node.ErrMembers) {
		return p.Code
	}
	return fmt.Sprint(err)
}

func retainedDirs(c *nodetest.Machines, i int) []string {
	kept, _ := filepath.Glob(filepath.Join(c.Config(i).DataDir, "kept-*"))
	return kept
}

func TestTakeOverAndReturn(t *testing.T) {
	t.Parallel()
	c, voter, spare := voterAndLearner(t)
	ctx := testContext(t, 2*time.Minute)
	n, lost := c.Node(spare), c.Config(voter).Name
	remote := node.Remote{Socket: n.Socket()}
	if _, err := remote.TakeOver(ctx, node.TakeOverOptions{Lost: []string{lost}}); refusalCode(err) != "take-over-needless" &&
		refusalCode(err) != "take-over-answers" {
		t.Fatalf("while the voter runs: %v", err)
	}
	held, err := n.Mutex("vip", recipes.LockOptions{TTL: 2 * time.Second}).Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	awaitKeys(t, n, "before")
	c.Stop(voter)
	was, holds := n.Status().ID, held.Valid()
	if _, err := remote.TakeOver(ctx, node.TakeOverOptions{Lost: []string{c.Config(spare).Name}}); refusalCode(err) != "take-over-self" {
		t.Errorf("on the wrong node: %v", err)
	}
	var preview node.TakeOverReport
	eventually(t, "it reports what would happen", n, func() bool { preview, _ = n.TakeOverAtOnce(ctx); return preview.Lost != nil })
	if preview.Done || !slices.Equal(preview.Lost, []string{lost}) || !strings.Contains(preview.Confirm, "plug of "+lost) || n.Status().ID != was {
		t.Fatalf("preview: %+v", preview)
	}
	began := time.Now()
	report := mustTakeOver(t, n, " "+lost+"\n")
	if took := time.Since(began); (holds && took < 2*time.Second) || held.Err() == nil {
		t.Errorf("it served after %v, and the lock of 2 s from before reports %v", took, held.Err())
	}
	if next, err := n.Mutex("vip").Lock(ctx); err != nil || next.Fence() <= held.Fence() {
		t.Fatalf("the lock after the take-over: %v, %v", next, err)
	}
	if _, err := os.Stat(filepath.Join(n.DataDir(), report.Kept, "member")); !report.Done || err != nil || n.Status().ID == was {
		t.Errorf("%+v: %v; its ID was %s and is %s", report, err, was, n.Status().ID)
	}
	putKey(t, n, "new")
	awaitKeys(t, n, "before", "new")
	if _, err := n.TakeOverAtOnce(ctx, lost); refusalCode(err) != "take-over-needless" {
		t.Errorf("a repeated take-over: %v", err)
	}

	began = time.Now()
	back := c.Restart(voter)
	if time.Since(began) >= 500*time.Millisecond { // on a busy machine the response may have come too late
		eventually(t, "it joins or stops", back, func() bool { return retainedDirs(c, voter) != nil || back.GiveUpData(ctx) == nil })
	}
	awaitKeys(t, back, "before", "new")
	if retainedDirs(c, voter) == nil {
		t.Error("the old data of the lost node is not retained")
	}
}

// The lost node has far more writes in its WAL, but its database is empty.
func TestTakeOverFromCorruptNode(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c, voter, spare := voterAndLearner(t)
	awaitKeys(t, c.Node(spare), "before")
	c.Stop(spare)
	for range 400 {
		putKey(t, c.Node(voter), "old")
	}
	c.Stop(voter)
	if err := os.Truncate(filepath.Join(c.Config(voter).DataDir, "etcd/member/snap/db"), 0); err != nil {
		t.Fatal(err)
	}
	n := c.Restart(spare)
	mustTakeOver(t, n, c.Config(voter).Name)
	back := c.Restart(voter)
	stopped := func(n *node.Node) bool {
		return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return p.Code == "taken-over" })
	}
	eventually(t, "one side stops", back, func() bool { return stopped(back) || stopped(n) })
	if stopped(n) {
		t.Fatal("the survivor has stopped in favour of an empty database")
	}
	putKey(t, n, "new")
	eventually(t, "it gives its data up", back, func() bool { return back.GiveUpData(testContext(t, time.Minute)) == nil })
	awaitKeys(t, back, "before", "new")
}

// takeOverOnOldData lets the spare miss 400 writes, and take over behind a partition. beforehand runs in between.
func takeOverOnOldData(t *testing.T, beforehand func(c *nodetest.Machines, voter int)) (c *nodetest.Machines, voter, spare int) {
	c, voter, spare = voterAndLearner(t)
	awaitKeys(t, c.Node(spare), "before")
	c.Isolate(voter)
	for range 400 {
		putKey(t, c.Node(voter), "old")
	}
	time.Sleep(2 * time.Second) // the voter records its last write
	beforehand(c, voter)
	time.Sleep(time.Second) // the rule compares whole seconds
	mustTakeOver(t, c.Node(spare), c.Config(voter).Name)
	putKey(t, c.Node(spare), "new")
	return c, voter, spare
}

// awaitWinner requires that the other of two nodes stops.
func awaitWinner(t *testing.T, winner, loser *node.Node) {
	t.Helper()
	eventually(t, "one side stops", loser, func() bool { return hasProblem(loser, "taken-over") || hasProblem(winner, "taken-over") })
	if hasProblem(winner, "taken-over") {
		t.Fatal("the wrong side has stopped")
	}
}

func TestReturningMachineYields(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c, voter, spare := takeOverOnOldData(t, func(c *nodetest.Machines, voter int) { c.Stop(voter) })
	c.Heal(voter)
	awaitWinner(t, c.Node(spare), c.Restart(voter))
	awaitKeys(t, c.Node(spare), "before", "new")
}

// Version 1.6 may have run for long without a write, so the first start after it gives up nothing.
func TestUpgradedMachineGivesUpNothing(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c, voter, spare := takeOverOnOldData(t, func(c *nodetest.Machines, voter int) { c.Stop(voter) })
	dir := datadir.Dir{Path: c.Config(voter).DataDir}
	state, err := rules.ParseState(must(os.ReadFile(filepath.Join(dir.Path, "state.json"))))
	if err == nil {
		err = dir.SaveState(rules.Begin(state, rules.NewBoot(), rules.DataPresent)) // as version 1.6 starts
	}
	if err != nil {
		t.Fatal(err)
	}
	c.Heal(voter)
	awaitWinner(t, c.Restart(voter), c.Node(spare))
}

// The voter is idle during the take-over, and restarts before the two meet.
func TestQuietMachineWasNotDown(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c, voter, spare := takeOverOnOldData(t, func(*nodetest.Machines, int) {})
	c.Stop(voter)
	c.Heal(voter)
	dir := datadir.Dir{Path: c.Config(voter).DataDir}
	stopped := dir.LastRun()
	n := c.Restart(voter)
	awaitWinner(t, n, c.Node(spare))
	eventually(t, "it records that it runs", n, func() bool { return dir.LastRun().After(stopped) })
}

// TakeOver reports no success while it waits for the other side's locks, nor if it is overruled meanwhile.
func TestOverrulingFailsWithoutService(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, overruled := range []bool{false, true} {
		t.Run(fmt.Sprint("overruled ", overruled), func(t *testing.T) {
			t.Parallel()
			c, voter, spare := voterAndLearner(t)
			old, taker := c.Node(voter), c.Node(spare)
			c.Isolate(voter)
			mustTakeOver(t, taker, c.Config(voter).Name)
			c.Heal(voter)
			awaitProblemText(t, old, "taken-over", c.Config(spare).Name)
			awaitProblemText(t, taker, "other-stopped", c.Config(voter).Name)
			c.Isolate(spare)
			ctx, cancel := context.WithCancel(testContext(t, time.Minute))
			defer cancel()
			result := make(chan error, 1)
			go func() {
				_, err := old.TakeOverAtOnce(ctx, c.Config(spare).Name)
				result <- err
			}()
			eventually(t, "it waits", old, func() bool { return hasProblem(old, "take-over-waits") })
			if !overruled {
				cancel()
				if err := <-result; !errors.Is(err, context.Canceled) {
					t.Errorf("TakeOver returns %v", err)
				}
				return
			}
			c.Heal(spare) // it yields, and is chosen in turn
			awaitProblemText(t, taker, "taken-over", c.Config(voter).Name)
			var second sync.WaitGroup
			second.Go(func() { _, _ = taker.TakeOverAtOnce(ctx, c.Config(voter).Name) }) // it waits until cancel
			defer func() { cancel(); second.Wait() }()
			if err := <-result; refusalCode(err) != "take-over-overruled" {
				t.Errorf("TakeOver returns %v", err)
			}
		})
	}
}

// The lost node kept running behind a partition. An operator then chooses its data, and the other node steps down.
func TestTakeOverWhileTheLostOneRuns(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c, voter, spare := voterAndLearner(t)
	ctx := testContext(t, 2*time.Minute)
	old, taker := c.Node(voter), c.Node(spare)
	awaitKeys(t, taker, "before")
	c.Isolate(voter)
	mustTakeOver(t, taker, c.Config(voter).Name)
	putKey(t, taker, "new")
	putKey(t, old, "old")
	held, err := taker.Mutex("vip", recipes.LockOptions{TTL: time.Hour}).Lock(ctx) // cannot expire during the test
	if err != nil {
		t.Fatal(err)
	}
	c.Heal(voter)
	awaitProblemText(t, old, "taken-over", c.Config(spare).Name)
	awaitProblemText(t, taker, "other-stopped", c.Config(voter).Name)
	if err := held.Err(); err != nil {
		t.Fatalf("the side that stays lost its lock: %v", err)
	}
	c.Isolate(voter)
	old = c.Restart(voter)
	awaitProblemText(t, old, "taken-over", c.Config(spare).Name)
	c.Heal(voter)

	mustTakeOver(t, old, c.Config(spare).Name)
	awaitProblemText(t, taker, "taken-over", c.Config(voter).Name)
	eventually(t, "the lock is lost", taker, func() bool { return held.Err() != nil })
	eventually(t, "it gives up its data", taker, func() bool { return taker.GiveUpData(ctx) == nil })
	awaitKeys(t, taker, "before", "old")
	for _, n := range c.Nodes() { // both can hold locks again
		if err := n.Mutex("vip").Do(ctx, func(context.Context, *recipes.Held) error { return nil }); err != nil {
			t.Error(err)
		}
	}
}

// Both machines of a pair take over. The later one has the higher revisions, but has written less.
func TestLaterTakeOverGivesUpSettings(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 2, node.Config{Voters: 2})
	ctx, cancel := context.WithCancel(testContext(t, 3*time.Minute))
	earlier, later := c.Node(0), c.Node(1)
	putKey(t, earlier, "before")
	awaitKeys(t, later, "before")
	c.Isolate(0)
	mustTakeOver(t, earlier, c.Config(1).Name)
	for range 400 {
		putKey(t, earlier, "old")
	}
	time.Sleep(2 * time.Second) // a take-over's revision follows the clock's seconds
	mustTakeOver(t, later, c.Config(0).Name)
	putKey(t, later, "new")

	limit := setting.New(later, "limits/eu", int64(7))
	must(limit.Set(ctx, 99))
	var watched atomic.Int64
	var watcher sync.WaitGroup
	defer func() { cancel(); watcher.Wait() }()
	watcher.Go(func() {
		for changed := range setting.WatchAll(ctx, later, "limits/", int64(7)) {
			if v, ok := changed["limits/eu"]; ok {
				watched.Store(v.Value)
			}
		}
	})
	eventually(t, "the watcher has the value", later, func() bool { return watched.Load() == 99 })

	c.Heal(0)
	awaitWinner(t, earlier, later)
	eventually(t, "it gives up its data", later, func() bool { return later.GiveUpData(ctx) == nil })
	awaitKeys(t, later, "before", "old")
	eventually(t, "both readers have the default", later, func() bool { return limit.Load() == 7 && watched.Load() == 7 })
}
