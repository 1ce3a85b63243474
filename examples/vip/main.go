// Vip gives one address to exactly one of three machines: each runs this program
// with the same -join and the same secret file, and whoever leads has the
// address. Nothing else is deployed.
//
//	(umask 077; peer secret new > /etc/acme/cluster.secret)
//	vip -join 10.0.0.1,10.0.0.2,10.0.0.3 -address 10.0.0.100/24
//
// Any of them can be told to take it: peer election transfer vip box2 --socket
// /var/lib/acme/peer.sock
package main

import (
	"context"
	"flag"
	"log"
	"log/slog"
	"net/netip"
	"os/signal"
	"strings"
	"syscall"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/vip"
)

func main() {
	var (
		cluster = flag.String("cluster", "acme", "name of the cluster")
		data    = flag.String("data", "/var/lib/acme", "directory for what this machine must keep")
		join    = flag.String("join", "", "addresses of all machines, the same list on each")
		secret  = flag.String("secret", "/etc/acme/cluster.secret", "file with the cluster's secret")
		device  = flag.String("device", "", "network device to put it on; by default the one in its subnet")
		address netip.Prefix
	)
	flag.TextVar(&address, "address", address, "address to hold, such as 10.0.0.100/24")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	err := run(ctx, node.Config{
		Cluster: *cluster, DataDir: *data, Join: strings.Split(*join, ","),
		Secret: node.SecretFile(*secret), Logger: slog.Default(),
	}, vip.Options{Addresses: []netip.Prefix{address}, Device: *device, WaitForDevice: true, Logger: slog.Default()})
	if err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

// run starts the node, and holds the address whenever this machine leads.
func run(ctx context.Context, cfg node.Config, o vip.Options) error {
	n, err := node.Start(ctx, cfg) // does not wait for the other machines
	if err != nil {
		return err // says what is wrong here, why, and what to do
	}
	defer n.Close() // keeps membership
	return vip.Hold(ctx, n, "vip", o)
}
