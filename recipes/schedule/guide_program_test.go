package schedule_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// sendReports runs the schedule until ctx is done. All machines call it, and one of them gets each run.
func sendReports(ctx context.Context, src recipes.Source, when schedule.When, sent chan<- time.Time) error {
	return schedule.Run(ctx, src, "report", when, func(ctx context.Context, job *schedule.Job) error {
		select {
		case sent <- job.Slot: // the time at which this run was due
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}, schedule.Options{RecoverPanics: true, TimeLimit: time.Hour})
}

func Example() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	sent := make(chan time.Time)
	for range 3 { // each goroutine stands for a machine
		go sendReports(ctx, n, schedule.Every(time.Second), sent)
	}
	reports := map[int64]int{}
	for range 2 {
		due := (<-sent).Unix()
		reports[due]++
		fmt.Println("reports for this second:", reports[due])
	}
	// Output:
	// reports for this second: 1
	// reports for this second: 1
}
