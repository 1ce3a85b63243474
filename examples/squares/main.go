// Command squares is the README's program: one machine leads and enqueues jobs, and all machines work on them.
package main

import (
	"context"
	"log"
	"os/signal"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	n, err := node.Start(ctx, node.Config{}) // a single node, on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	// Every machine works on jobs.
	jobs := recipes.NewQueue[int](n, "squares")
	go jobs.Consume(ctx, 4, func(ctx context.Context, job *recipes.Delivery[int]) error {
		return job.SetResult(job.Value * job.Value)
	})

	// One machine leads. If it fails, another takes over.
	log.Print(n.Election("planner").Run(ctx, "", func(ctx context.Context, leader *recipes.Leadership) error {
		for i := 1; ; i++ {
			receipt, err := jobs.Enqueue(ctx, i, recipes.ItemOptions{Guard: leader, Delay: time.Second, Retain: time.Minute})
			if err != nil {
				return err
			}
			job, err := jobs.Wait(ctx, receipt.Ref)
			if err != nil {
				return err
			}
			log.Printf("%d squared is %s", i, job.Result)
		}
	}))
}
