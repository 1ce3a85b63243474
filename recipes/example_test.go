package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func ExampleMutex_Lock() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	held, err := client.Mutex("backup").Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer held.Release(ctx)

	work := held.Context(ctx) // ends when the lock is in doubt
	for part := range 10 {
		if work.Err() != nil {
			log.Print(context.Cause(work))
			return
		}
		fmt.Println("copying part", part, "with fence", held.Fence())
	}
}

func ExampleMutex_Do() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	err = client.Mutex("migrate").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		fmt.Println("the only one, with fence", h.Fence())
		return nil
	})
	if errors.Is(err, recipes.ErrLost) {
		log.Print("another may have run meanwhile: ", err)
	}
}

func ExampleMutex_TryLock() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(context.Background())

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	held, err := client.Mutex("nightly").TryLock(ctx)
	switch {
	case errors.Is(err, recipes.ErrLocked):
		fmt.Println("somebody else does it:", err)
		return
	case errors.Is(err, recipes.ErrNoQuorum):
		fmt.Println("nobody can tell:", err)
		return
	case err != nil:
		log.Fatal(err)
	}
	defer held.Release(ctx)
}

// One of all processes that run this has the address; the others wait.
func ExampleElection_Run() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	err = client.Election("vip").Run(ctx, "10.0.0.1", func(ctx context.Context, l *recipes.Leadership) error {
		fmt.Println("this machine leads, with fence", l.Fence())
		<-ctx.Done() // lost, unconfirmed, or being transferred
		fmt.Println("stepping down:", context.Cause(ctx))
		return nil // only now can another lead
	})
	log.Print(err)
}

func ExampleElection_Observe() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	for leader, err := range client.Election("vip").Observe(ctx) {
		switch {
		case err != nil:
			log.Print(err)
		case leader.Fence == 0:
			fmt.Println("nobody leads")
		default:
			fmt.Println(leader.Owner, "leads, at", leader.Value)
		}
	}
}

// A leader that is about to be serviced hands over to a machine of its choice.
func ExampleLeadership_Transfer() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	leadership, err := client.Election("vip").Campaign(ctx, "10.0.0.1")
	if err != nil {
		log.Fatal(err)
	}
	err = leadership.Transfer(ctx, "box2")
	if errors.Is(err, recipes.ErrNoCandidate) {
		fmt.Println("box2 does not stand for it, so this machine leads on")
	}
}

// A write that takes effect only while the lock is held, whatever this process
// believes.
func ExampleHeld_Guard() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	held, err := client.Mutex("account/4711").Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer held.Release(ctx)
	r, err := client.Etcd().Txn(ctx).
		If(held.Guard()).
		Then(clientv3.OpPut("account/4711", "150")).
		Commit()
	if err == nil && !r.Succeeded {
		fmt.Println("too late: the lock is another's")
	}
}
