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

	mondays, err := schedule.Cron("TZ=Europe/Berlin 0 8 * * MON")
	if err != nil {
		log.Fatal(err)
	}
	// All machines make this call, and one of them sends each report.
	err = schedule.Run(ctx, n, "weekly-report", mondays, func(ctx context.Context, job *schedule.Job) error {
		return report(ctx, job.Slot, job.Fence()) // report on the week before job.Slot, not before time.Now()
	}, schedule.Options{RecoverPanics: true, TimeLimit: time.Hour})
	log.Print(err)
}

func report(ctx context.Context, day time.Time, fence int64) error { return nil }
