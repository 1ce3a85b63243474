package zookeeper_test

import (
	"context"
	"fmt"
	"log"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/zookeeper"
)

// A program with a node inside serves ZooKeeper's clients on 127.0.0.1:2181.
func Example() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{
		DataDir:   "/var/lib/shop",
		ZooKeeper: zookeeper.Serve,
		Apps:      []node.App{{Name: "shop", ZooKeeper: 2181}},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	<-n.Done()
}

func ExampleImport() {
	ctx := context.Background()
	app, err := node.Dial(ctx, "/run/peer/apps/shop/peer.sock")
	if err != nil {
		log.Fatal(err)
	}
	defer app.Close(ctx)
	done, err := zookeeper.Import(ctx, app.Etcd(), "10.0.0.9:2181", zookeeper.ImportOptions{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(done.Znodes, "znodes")
}
