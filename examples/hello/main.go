// Hello is the README's first program: a single node, and one lock.
package main

import (
	"context"
	"log"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func main() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node, on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	err = n.Mutex("migrate").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		log.Print("I hold the lock") // ctx is cancelled before another process can hold it
		return nil
	})
	if err != nil {
		log.Print(err)
	}
}
