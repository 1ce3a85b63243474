package node_test

import (
	"context"
	"log"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// Three machines run this program. They form one cluster, and migrate one at a time.
func ExampleStart_cluster() {
	migrate := func(ctx context.Context, fence int64) error { return nil } // the product's own
	if err := migrateInTurn(context.Background(), migrate); err != nil {
		log.Fatal(err)
	}
}

func migrateInTurn(ctx context.Context, migrate func(context.Context, int64) error) error {
	n, err := node.Start(ctx, node.Config{
		Cluster: "acme",
		Join:    []string{"box1", "box2", "box3"},
		Secret:  node.SecretFile("/etc/acme/cluster.secret"), // from peer secret new
		DataDir: "/var/lib/acme",
	})
	if err != nil {
		return err
	}
	defer n.Close()

	err = n.Mutex("migrate").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		return migrate(ctx, h.Fence()) // ctx ends before another machine can hold the lock
	})
	if err != nil {
		return err
	}
	<-n.Done() // keep running: the other machines need this node for their majority
	return n.Err()
}
