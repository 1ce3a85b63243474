package schedule_test

import (
	"context"
	"log"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes/schedule"
)

func ExampleRun() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	// In each process of the program. A schedule of a cron library can stand for Every.
	err = schedule.Run(ctx, n, "report", schedule.Every(24*time.Hour), func(ctx context.Context, job *schedule.Job) error {
		return report(ctx, job.Slot, job.Fence()) // for the slot, not for the time now
	}, schedule.Options{RecoverPanics: true})
	log.Print(err)
}

func report(ctx context.Context, day time.Time, fence int64) error { return nil }
