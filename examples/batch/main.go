// Batch sends letters in batches, using a condition queue. The queue opens when it has five letters, when the letter
// "last" arrives, or on request.
//
//	go run ./cmd/peer dev --nodes 3       # paste its export line into two more terminals
//	go run ./examples/batch               # sends what the queue lets through; start several
//	go run ./examples/batch add ann bob   # nothing happens yet
//	go run ./examples/batch add last      # now all three are sent
//	go run ./examples/batch add eve
//	go run ./examples/batch open          # and now this one
package main

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string) error {
	c, err := node.Dial(ctx, "", recipes.Options{Drain: 5 * time.Second, Logger: slog.Default()}) // after SIGTERM, running handlers may finish
	if err != nil {
		return err
	}
	defer c.Close(context.Background())
	letters := recipes.NewConditionQueue[string](c, "letters", recipes.Condition{Size: 5, IDs: []string{"last"}},
		recipes.QueueOptions{MaxDead: 1000})

	if len(args) == 0 {
		err := letters.Consume(ctx, 1, func(_ context.Context, d *recipes.Delivery[string]) error {
			log.Print("sending the letter to ", d.Value)
			return nil // after an error or a crash, the letter is redelivered
		})
		if ctx.Err() != nil {
			return nil // shutting down
		}
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // without quorum it would block
	defer cancel()
	switch {
	case args[0] == "add" && len(args) > 1:
		for _, to := range args[1:] {
			// The ID deduplicates the letter for ten minutes.
			if _, err := letters.Enqueue(ctx, to, recipes.ItemOptions{ID: to}); err != nil {
				return err
			}
		}
		return nil
	case args[0] == "open" && len(args) == 1:
		return letters.Open(ctx)
	}
	return errors.New("usage: batch [add NAME… | open]")
}
