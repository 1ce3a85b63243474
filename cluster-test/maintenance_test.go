package clustertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
)

// runMaintenance runs peer maintenance STEP on d. The process is killed when ctx is done.
func (f *farm) runMaintenance(ctx context.Context, d *rig.Daemon, step string) error {
	out, err := exec.CommandContext(ctx, f.peer, "maintenance", step, "--timeout", "3m", "--socket", d.Socket()).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s on %s: %w\n%s", step, d.Name, err, out)
	}
	return nil
}

// keepWriting writes through d, without retries, until stop is called. A failed write fails the test.
func (f *farm) keepWriting(d *rig.Daemon, writes *atomic.Int64) (stop func()) {
	c, err := node.Dial(f.Context(), d.Socket())
	if err != nil {
		f.Error(err)
		return func() {}
	}
	running, cancel := context.WithCancel(f.Context())
	var writer sync.WaitGroup
	writer.Go(func() {
		defer c.Close(f.Context())
		for wait.Sleep(running, 20*time.Millisecond) {
			ctx, cancel := context.WithTimeout(f.Context(), patience)
			if _, err := c.Etcd().Put(ctx, d.Name, ""); err != nil {
				f.Errorf("a write on %s: %v", d.Name, err)
			}
			cancel()
			writes.Add(1)
		}
	})
	return func() { cancel(); writer.Wait() }
}

// Three machines run the same updater at the same moment. No two are down at once, and no write fails on the others.
func TestMaintenanceRollout(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFarm(t, 3)
	f.start(f.all...)
	var down, writes atomic.Int64
	stopWriting := map[*rig.Daemon]*func(){}
	for _, d := range f.all {
		stop := f.keepWriting(d, &writes)
		stopWriting[d] = &stop
		defer func() { stop() }()
	}
	update := func(d *rig.Daemon) error {
		for range 2 { // before and after the upgrade
			if err := f.runMaintenance(ctx, d, "lock"); err != nil {
				return err
			}
		}
		(*stopWriting[d])()
		if down.Add(1) > 1 {
			t.Errorf("%s stops while another machine is down", d.Name)
		}
		if err := d.End(ctx); err != nil {
			return err
		}
		unlocked := make(chan error, 1)
		go func() { unlocked <- f.runMaintenance(ctx, d, "unlock") }() // as after a boot, it may start before the node
		err := d.Start(f.peer)
		if err == nil {
			err = d.Ready(ctx)
		}
		if err != nil {
			return err
		}
		down.Add(-1)
		*stopWriting[d] = f.keepWriting(d, &writes)
		return <-unlocked
	}
	rounds := testenv.Cases(20)
	for range rounds {
		f.ok(rig.All(f.all, update))
	}
	t.Logf("%d restarts, %d writes", 3*rounds, writes.Load())
}

// Updaters and nodes are killed at random. Each round has a new cluster: a node that keeps crashing counts as unhealthy,
// and then no other machine gets the lock.
func TestMaintenanceKills(t *testing.T) {
	t.Parallel()
	for round := range testenv.Cases(5) {
		t.Run(fmt.Sprint(round), killUpdatersAndNodes)
	}
}

// killUpdatersAndNodes kills each node twice. A machine certainly holds the lock from a successful lock until its next
// unlock begins, so two such periods must never overlap.
func killUpdatersAndNodes(t *testing.T) {
	f := newFarm(t, 3)
	f.start(f.all...)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	var updaters sync.WaitGroup
	defer updaters.Wait()
	defer cancel()
	var holders, turns, killedUpdaters atomic.Int64
	runOrKill := func(d *rig.Daemon, step string, maxLife time.Duration) bool {
		life, cancel := context.WithTimeout(ctx, rand.N(maxLife))
		defer cancel()
		err := f.runMaintenance(life, d, step)
		if err != nil && life.Err() == nil {
			t.Error(err)
		} else if err != nil {
			killedUpdaters.Add(1)
		}
		return err == nil
	}
	for _, d := range f.all {
		updaters.Go(func() {
			for ctx.Err() == nil && !t.Failed() {
				if runOrKill(d, "lock", 4*time.Second) {
					if holders.Add(1) > 1 {
						t.Errorf("%s is a second holder", d.Name)
					}
					runOrKill(d, "lock", time.Second)
					turns.Add(1)
					holders.Add(-1)
					runOrKill(d, "unlock", time.Second)
					wait.Sleep(ctx, rand.N(time.Second))
				}
			}
		})
	}
	victims := rand.Perm(2 * len(f.all))
	for _, victim := range victims {
		wait.Sleep(ctx, rand.N(5*time.Second))
		d := f.all[victim%len(f.all)]
		d.Off()
		f.ok(d.Start(f.peer))
	}
	for want := turns.Load() + 3; turns.Load() < want && !t.Failed(); {
		if !wait.Sleep(ctx, 100*time.Millisecond) {
			t.Fatal("the rollout does not continue after the kills")
		}
	}
	t.Logf("%d turns, %d killed updaters, %d killed nodes", turns.Load(), killedUpdaters.Load(), len(victims))
}
