package node_test

import (
	"context"
	"fmt"
	"log"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// The smallest program starts a single node, and takes a lock. For several machines, only the Config changes: see the
// example of Start.
func Example() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	err = n.Mutex("migrate").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		fmt.Println("this process holds the lock:", h.Valid())
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: this process holds the lock: true
}
