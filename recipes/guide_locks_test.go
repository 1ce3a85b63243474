package recipes_test

import (
	"context"
	"fmt"
	"log"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// migrate upgrades the schema, unless another process has already done so.
func migrate(ctx context.Context, src recipes.Source) error {
	client := src.Recipes()
	return client.Mutex("migrate").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		schema, err := client.Etcd().Get(ctx, "schema")
		if err != nil {
			return err
		}
		if schema.Count > 0 {
			fmt.Println("the schema is up to date")
			return nil
		}
		fmt.Println("migrating")
		// The guard makes etcd reject the write if this process has lost the lock.
		txn, err := client.Etcd().Txn(ctx).If(h.Guard()).Then(clientv3.OpPut("schema", "1")).Commit()
		if err == nil && !txn.Succeeded {
			return recipes.ErrLost
		}
		return err
	})
}

func ExampleMutex() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	var machines sync.WaitGroup
	for range 3 { // each goroutine stands for a machine
		machines.Go(func() {
			if err := migrate(ctx, n); err != nil {
				log.Fatal(err)
			}
		})
	}
	machines.Wait()
	// Output:
	// migrating
	// the schema is up to date
	// the schema is up to date
}
