package node_test

import (
	"context"
	"fmt"
	"log"

	"github.com/quorate/quorate/node"
)

func ExampleRemote() {
	ctx := context.Background()
	remote := node.Remote{Socket: "/var/lib/acme/peer.sock"}
	status, err := remote.Status(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("quorum:", status.Quorum)
}
