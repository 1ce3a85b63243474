package recipes_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// An Export is a job. It is stored as JSON, so its fields must be exported.
type Export struct{ Table string }

// exportQueue gives producers and consumers the same queue with the same options.
func exportQueue(src recipes.Source) *recipes.Queue[Export] {
	return recipes.NewQueue[Export](src, "exports", recipes.QueueOptions{
		RecoverPanics: true, MaxDead: 1000, TimeLimit: time.Hour,
	})
}

// runExport is the handler. It may run more than once for a job.
func runExport(ctx context.Context, d *recipes.Delivery[Export]) error {
	select {
	case <-time.After(100 * time.Millisecond): // the work
		return d.SetResult(d.Value.Table + ".csv")
	case <-ctx.Done(): // the job was cancelled, or another consumer may get it
		return context.Cause(ctx)
	}
}

func ExampleQueue() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	exports := exportQueue(n)

	// Any process can enqueue a job, cancel it, and look it up.
	refs := map[string]string{}
	for _, table := range []string{"orders", "users"} {
		receipt, err := exports.Enqueue(ctx, Export{table}, recipes.ItemOptions{ID: table, Retain: time.Hour})
		if err != nil {
			log.Fatal(err)
		}
		refs[table] = receipt.Ref
	}
	if err := exports.Cancel(ctx, refs["users"]); err != nil {
		log.Fatal(err)
	}
	for _, table := range []string{"orders", "users"} {
		job, err := exports.Lookup(ctx, refs[table])
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(table, "is", job.State)
	}

	// Every machine runs a consumer. This consumer handles four jobs at a time.
	go exports.Consume(ctx, 4, runExport)

	job, err := exports.Wait(ctx, refs["orders"])
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("orders is", job.State, "with the result", string(job.Result))
	// Output:
	// orders is ready
	// users is cancelled
	// orders is done with the result "orders.csv"
}
