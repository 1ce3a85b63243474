//go:build linux && amd64

package site

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// repeats reports whether a fault of the same kind is in effect.
func (in *incident) repeats() bool {
	return slices.ContainsFunc(in.inEffect, func(o *incident) bool { return o.Kind == in.Kind })
}

// crashLoop kills a program five times, each a few seconds after its start.
func crashLoop(in *incident) {
	if in.repeats() {
		return
	}
	in.begin(judge.Down, ifLeader, "")
	for range 5 {
		time.Sleep(2*time.Second + in.upTo(2*time.Second))
		release := in.victim.hold()
		in.victim.proc.Kill()
		time.Sleep(time.Second)
		release()
	}
}

// oddProgram runs a program beside the node in which a handler hangs, a leader fails at once, and a setting is refused.
// Its other queues have long jobs. If the plan has time for that, it runs until the queue must count as standing.
func oddProgram(in *incident) {
	if in.repeats() {
		return
	}
	if in.At+judge.MaxPatternDelay <= faultTime+20*time.Second {
		in.For = max(in.For, judge.MaxPatternDelay)
	}
	in.begin(judge.Client, nobody, "")
	in.victim.Run(func() error { // its goroutines end with its process
		ctx, cancel := context.WithTimeout(context.Background(), in.For)
		defer cancel()
		c, err := node.Dial(ctx, in.victim.cfg.Socket)
		if err != nil {
			return err
		}
		faulty := fmt.Sprint(judge.Faulty, in.N)
		go workOn(ctx, c, faulty, recipes.QueueOptions{}, 0, time.Hour)
		go workOn(ctx, c, fmt.Sprint("long", in.N), recipes.QueueOptions{}, 8*time.Second, 75*time.Second)
		go workOn(ctx, c, fmt.Sprint("bounded", in.N), recipes.QueueOptions{TimeLimit: time.Hour}, 0, time.Hour)
		go c.Election(faulty).Run(ctx, "", func(context.Context, *recipes.Leadership) error { return errors.New("the port is taken") })
		if _, err := setting.New(c, faulty, 0).Set(ctx, 20261231); err == nil {
			setting.New(c, faulty, "").Load()
		}
		<-ctx.Done()
		return nil
	})
}

// workOn consumes one job that takes the time first, twenty quick ones, one that takes the time last, and another one.
func workOn(ctx context.Context, c *recipes.Client, name string, o recipes.QueueOptions, first, last time.Duration) {
	q := recipes.NewQueue[time.Duration](c, name, o)
	for _, takes := range slices.Concat([]time.Duration{first}, make([]time.Duration, 20), []time.Duration{last, 0}) {
		if _, err := q.Enqueue(ctx, takes); err != nil {
			return
		}
	}
	q.Consume(ctx, 1, func(ctx context.Context, d *recipes.Delivery[time.Duration]) error {
		wait.Sleep(ctx, d.Value)
		return ctx.Err()
	})
}
