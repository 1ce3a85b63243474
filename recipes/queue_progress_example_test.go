package recipes_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// At most four exports run in the whole cluster, and any process can see how far each has got.
func ExampleDelivery_SetProgress() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	exports := recipes.NewQueue[int](n, "exports")
	if err := exports.SetLimits(ctx, recipes.QueueLimits{AtOnce: 4}); err != nil {
		log.Fatal(err)
	}
	receipt, err := exports.Enqueue(ctx, 600)
	if err != nil {
		log.Fatal(err)
	}
	go exports.Consume(ctx, 4, func(ctx context.Context, d *recipes.Delivery[int]) error {
		for row := range d.Value {
			if err := d.SetProgress(map[string]int{"done": row + 1, "total": d.Value}); err != nil {
				return err
			}
		}
		<-ctx.Done() // this export never finishes
		return context.Cause(ctx)
	})

	var job recipes.JobInfo
	for job.Progress == nil {
		time.Sleep(100 * time.Millisecond)
		if job, err = exports.Lookup(ctx, receipt.Ref); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(job.State, string(job.Progress))
	// Output: running {"done":600,"total":600}
}
