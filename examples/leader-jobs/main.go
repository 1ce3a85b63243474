// Leader-jobs runs scheduled jobs on several machines. Each run happens on one live machine, and runs never overlap.
//
//	go run ./cmd/peer dev --nodes 3       # paste its export line into more terminals
//	go run ./examples/leader-jobs         # start several, and kill one
//	peer schedule ls                      # who did the last one, and when the next is due
//	peer schedule trigger report          # do it now
package main

import (
	"context"
	"flag"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

func main() {
	flag.Parse() // handles -h, and rejects unknown flags
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	c, err := node.Dial(ctx, "", recipes.Options{Drain: 5 * time.Second, Logger: slog.Default()}) // after SIGTERM, running handlers may finish
	if err != nil {
		return err
	}
	defer c.Close(context.Background())
	return schedule.Run(ctx, c, "report", schedule.Every(5*time.Second), report, schedule.Options{RecoverPanics: true})
}

// report may be called again for a slot if its machine failed in the middle of it.
func report(ctx context.Context, job *schedule.Job) error {
	log.Print("the report of ", job.Slot.Local().Format(time.TimeOnly))
	return nil
}
