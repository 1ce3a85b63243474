package recipes_test

// The guides in docs/ print these tests and functions. Their programs are in the files guide_*_test.go.

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

func TestMigrationWaitsForCrashedHolder(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		box1, box2 := v.Process("box1"), v.Process("box2")
		held, err := box1.Recipes().Mutex("migrate").Lock(box1.Context())
		if err != nil {
			t.Fatal(err)
		}
		box1.Crash()

		crashed := time.Now()
		if err := migrate(box2.Context(), box2); err != nil {
			t.Fatal(err)
		}
		if waited := time.Since(crashed); waited < held.TTL()/2 || waited > held.TTL()+time.Second {
			t.Errorf("box2 waited %v for a lease of %v", waited, held.TTL())
		}
	})
}

func TestCutOffLeaderStepsDownFirst(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		box1, box2 := v.Process("box1"), v.Process("box2")
		report := make(chan string, 4)
		go coordinate(box1.Context(), box1, "box1", report)
		<-report
		go coordinate(box2.Context(), box2, "box2", report)

		box1.LoseLeader(time.Minute) // box1 is cut off from the cluster
		for _, want := range []string{"box1 steps down", "box2 leads"} {
			if got := <-report; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	})
}

func TestExportSurvivesCrash(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		receipt, err := exportQueue(v).Enqueue(t.Context(), Export{"orders"}, recipes.ItemOptions{Retain: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		box1, box2 := v.Process("box1"), v.Process("box2")
		go exportQueue(box1).Consume(box1.Context(), 1, runExport)
		v.Elapse(50 * time.Millisecond) // box1 is in the middle of the export
		box1.Crash()

		go exportQueue(box2).Consume(box2.Context(), 1, runExport)
		job, err := exportQueue(v).Wait(t.Context(), receipt.Ref)
		if err != nil || job.Attempt != 2 {
			t.Errorf("got %+v and %v, want success at the second attempt", job, err)
		}
	})
}

func TestExportSurvivesDeadMachine(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	machines := nodetest.Cluster(t, 3, node.Config{TTL: 2 * time.Second})
	worker, survivor := exportQueue(machines.Node(0)), exportQueue(machines.Node(1))
	receipt, err := survivor.Enqueue(t.Context(), Export{"orders"}, recipes.ItemOptions{ID: "orders", Retain: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := worker.Receive(t.Context(), 1); err != nil { // machine 0 now holds the job
		t.Fatal(err)
	}
	machines.Kill(0)

	go survivor.Consume(t.Context(), 1, runExport)
	if _, err := survivor.Wait(t.Context(), receipt.Ref); err != nil {
		t.Error(err)
	}
}

func TestSurvivorPollsAllSensors(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		var polledBy sync.Map
		for _, machine := range []string{"box1", "box2"} {
			p := v.Process(machine)
			me, err := registerPoller(p.Context(), p, machine)
			if err != nil {
				t.Fatal(err)
			}
			go pollSensors(p.Context(), me, func(sensor string) { polledBy.Store(sensor, machine) })
		}
		v.Elapse(5 * time.Second)

		v.Process("box1").Crash()
		v.Elapse(recipes.DefaultTTL + 2*time.Second)
		for _, sensor := range sensors {
			if machine, _ := polledBy.Load(sensor); machine != "box2" {
				t.Errorf("%s was last polled by %v", sensor, machine)
			}
		}
	})
}

// affordableSensors yields the first sensors of the list: at most perMachine for each live machine.
func affordableSensors(pollers *recipes.Service, perMachine int) iter.Seq[string] {
	return func(yield func(string) bool) {
		instances, _ := pollers.List()
		instances = slices.DeleteFunc(instances, func(in recipes.Instance) bool { return in.NotServing })
		slices.Values(sensors[:min(len(sensors), perMachine*len(instances))])(yield)
	}
}

func TestSurvivorsLimitTheirShares(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		for _, machine := range []string{"box1", "box2", "box3"} {
			p := v.Process(machine)
			me, err := registerPoller(p.Context(), p, machine)
			if err != nil {
				t.Fatal(err)
			}
			go me.RunAssigned(p.Context(), affordableSensors(p.Recipes().Service("pollers"), 5), func(ctx context.Context, _ string, _ *recipes.Held) error {
				<-ctx.Done()
				return nil
			})
		}
		wantShares := func(want ...int) {
			t.Helper()
			v.Elapse(recipes.DefaultTTL + 3*time.Second)
			locks, err := v.Recipes().Locks(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			got := make([]int, 3)
			for _, lock := range locks {
				got[slices.Index([]string{"box1", "box2", "box3"}, lock.Holders[0].Owner)]++
			}
			if !slices.Equal(got, want) {
				t.Errorf("the shares are %v, want %v", got, want)
			}
		}
		wantShares(4, 4, 4)
		v.Process("box3").Crash()
		wantShares(5, 5, 0)
	})
}

func TestCrashedInstanceDisappears(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		box1 := v.Process("box1")
		if _, err := box1.Recipes().Register(box1.Context(), recipes.Instance{Service: "greeter", Addr: "box1:80"}); err != nil {
			t.Fatal(err)
		}
		greeter := v.Recipes().Service("greeter")
		if _, err := greeter.Pick(recipes.RoundRobin); err != nil {
			t.Fatal(err)
		}

		box1.Crash()
		v.Elapse(recipes.DefaultTTL + time.Second)
		if _, err := greeter.Pick(recipes.RoundRobin); !errors.Is(err, recipes.ErrNoInstance) {
			t.Errorf("got %v, want ErrNoInstance", err)
		}
	})
}

func TestPagerResumesOnAnotherMachine(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		alarms, pager := recipes.NewTopic[Alarm](v, "alarms"), make(chan string)
		for _, step := range []struct{ machine, text string }{{"box1", "smoke"}, {"box2", "water"}} {
			id, err := alarms.Publish(t.Context(), Alarm{step.text})
			if err != nil {
				t.Fatal(err)
			}
			p := v.Process(step.machine)
			go forwardAlarms(p.Context(), p, "pager", "", pager)
			if got := <-pager; got != step.text {
				t.Errorf("%s got %q, want %q", step.machine, got, step.text)
			}
			if err := alarms.Handled(t.Context(), id); err != nil { // the position is stored
				t.Fatal(err)
			}
			p.Crash()
		}
	})
}
