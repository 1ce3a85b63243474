// Log-collectors divide log sources among themselves. The sources are keys, grouped by topic, whose values are
// addresses. The work is rebalanced whenever a source or a collector comes or goes.
//
//	go run ./cmd/peer dev --nodes 3       # paste its export line into two more terminals
//	go run ./examples/log-collectors      # a collector; start several, and kill one
//	peer kv put /logs/web/box1 10.0.0.1:514
//	peer kv put /logs/mail/box7 10.0.0.7:514
//	peer kv del /logs/web/box1
package main

import (
	"context"
	"flag"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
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
	c, err := node.Dial(ctx, "")
	if err != nil {
		return err
	}
	defer c.Close(context.Background())
	me, err := c.Register(ctx, recipes.Instance{Service: "collectors", ID: c.Owner(), Addr: recipes.NoAddr, EvenShares: true},
		recipes.RegisterOptions{TTL: 3 * time.Second})
	if err != nil {
		return err
	}
	machines := c.Keys("/logs/")
	return me.RunAssigned(ctx, func(yield func(string) bool) {
		for key, addr := range machines.All() {
			if !yield(key + " at " + string(addr)) { // a new address makes a new task
				return
			}
		}
	}, collect)
}

// collect simulates reading a machine's logs until ctx is done. No two collectors read the same machine.
func collect(ctx context.Context, machine string, _ *recipes.Held) error {
	log.Print("collecting from ", machine)
	<-ctx.Done()
	log.Print("no longer from ", machine)
	return nil
}
