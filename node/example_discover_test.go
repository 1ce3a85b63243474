package node_test

import (
	"context"
	"fmt"
	"log"

	"github.com/quorate/quorate/node"
)

// hostInventory stands for whatever knows the machines: a cloud's API, a database.
type hostInventory struct{}

func (hostInventory) Hosts(ctx context.Context, group string) ([]string, error) {
	return []string{"10.0.0.7", "10.0.0.8:5780", "i-0c3f.acme.lan"}, nil
}

// Machines without names of their own are found by a function.
func ExampleConfig_discover() {
	var inventory hostInventory
	cfg := node.Config{Cluster: "acme", DataDir: "/var/lib/acme", Secret: node.SecretFile("/etc/acme/cluster.secret")}
	cfg.Voters = 3
	cfg.Discover = func(ctx context.Context) ([]string, error) { return inventory.Hosts(ctx, "acme") }

	cfg, err := cfg.Check() // node.Start takes it from here
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(cfg.Join, cfg.Voters)
	// Output: [*] 3
}
