// Three-machines is the README's second program. Run it on box1, box2 and box3: each takes the lock in turn.
package main

import (
	"context"
	"log"
	"os/signal"
	"syscall"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	n, err := node.Start(ctx, node.Config{
		Cluster: "acme",
		Join:    []string{"box1", "box2", "box3"},
		Secret:  node.SecretFile("/etc/acme/cluster.secret"), // from peer secret new; the same on all, mode 0600
		DataDir: "/var/lib/acme",
	})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	err = n.Mutex("migrate").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		log.Print("I hold the lock")
		return nil
	})
	if err != nil {
		log.Print(err)
	}
	<-ctx.Done() // run until Ctrl-C: the other machines need this node for quorum
}
