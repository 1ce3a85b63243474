package recipes_test

import (
	"context"
	"fmt"
	"log"

	"github.com/quorate/quorate/node"
)

// Who subscribes is told first all there is, and then what became of it.
func ExampleKeys_Watch() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	machines := map[string]string{}
	for changed, fresh := range client.Keys("/topics/app/").Watch(ctx) {
		for _, c := range changed {
			if c.Gone {
				delete(machines, c.Key)
			} else {
				machines[c.Key] = string(c.Value)
			}
		}
		if fresh.Err != nil {
			fmt.Println("perhaps out of date since", fresh.StaleSince, fresh.Err)
		}
		fmt.Println(len(machines), "machines")
	}
}

func ExampleKeys() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	client := n.Recipes()

	if _, err := client.Etcd().Put(ctx, "/config/level/mail", "debug"); err != nil {
		log.Fatal(err)
	}
	levels := client.Keys("/config/level/") // reuse it: later reads are local
	if v, revision := levels.Get("/config/level/mail"); revision != 0 {
		fmt.Println("log level", string(v))
	}
	// Output:
	// log level debug
}
