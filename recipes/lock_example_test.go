package recipes_test

import (
	"context"
	"fmt"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func ExampleRWMutex() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	client := n.Recipes()

	catalogue := client.RWMutex("catalogue")

	// Any number of them at the same time:
	err = catalogue.RDo(ctx, func(ctx context.Context, h *recipes.Held) error {
		fmt.Println("nobody changes it while we read")
		return nil
	})
	if err != nil {
		log.Print(err)
	}

	// One alone:
	err = catalogue.Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		fmt.Println("nobody reads it while we change it")
		return nil
	})
	if err != nil {
		log.Print(err)
	}
	// Output:
	// nobody changes it while we read
	// nobody reads it while we change it
}

// At most eight transcodings at a time in the whole cluster, of which a large one
// counts as four.
func ExampleSemaphore() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	client := n.Recipes()

	transcoders := client.Semaphore("transcoders", 8)
	held, err := transcoders.Acquire(ctx, 4)
	if err != nil {
		log.Fatal(err)
	}
	defer held.Release(ctx)

	info, err := transcoders.Info(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(info.Used, "of", info.Limit, "units are in use")
	// Output:
	// 4 of 8 units are in use
}

func ExampleClient_LockAll() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	both, err := client.LockAll(ctx, []string{"account/4711", "account/815"})
	if err != nil {
		log.Fatal(err)
	}
	defer both.Release(ctx)
	r, err := client.Etcd().Txn(ctx).
		If(both.Guards()...).
		Then(clientv3.OpPut("account/4711", "50"), clientv3.OpPut("account/815", "250")).
		Commit()
	if err == nil && !r.Succeeded {
		fmt.Println("too late: one of the locks is another's")
	}
}

// Who holds a lock, and who waits for it.
func ExampleMutex_Info() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	info, err := client.Mutex("backup").Info(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for _, h := range info.Holders {
		fmt.Printf("held by %s, fence %d\n", h.Owner, h.Fence)
	}
	for _, w := range info.Waiters {
		fmt.Printf("%s waits since %v\n", w.Owner, w.Since)
	}
}
