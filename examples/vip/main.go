//go:build linux

// Vip gives one address to exactly one of three machines: each runs this program
// with the same -join and the same secret file, and whoever leads has the
// address. Nothing else is deployed.
//
//	(umask 077; peer secret new > /etc/acme/cluster.secret)
//	vip -join 10.0.0.1,10.0.0.2,10.0.0.3 -address 10.0.0.100/24 -device eth0
//
// Any of them can be told to take it: peer election transfer vip box2 --socket
// /var/lib/acme/peer.sock
package main

import (
	"context"
	"flag"
	"log"
	"log/slog"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func main() {
	var (
		cluster = flag.String("cluster", "acme", "name of the cluster")
		data    = flag.String("data", "/var/lib/acme", "directory for what this machine must keep")
		join    = flag.String("join", "", "addresses of all machines, the same list on each")
		secret  = flag.String("secret", "/etc/acme/cluster.secret", "file with the cluster's secret")
		addr    = flag.String("address", "", "address to hold, such as 10.0.0.100/24")
		device  = flag.String("device", "eth0", "network device to put it on")
	)
	flag.Parse()
	a, err := newAddress(*addr, *device)
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	err = run(ctx, node.Config{
		Cluster: *cluster, DataDir: *data, Join: strings.Split(*join, ","),
		Secret: node.SecretFile(*secret), Logger: slog.Default(),
	}, a)
	if err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

// run starts the node and holds the address whenever this machine is to have it.
func run(ctx context.Context, cfg node.Config, a vip) error {
	n, err := node.Start(ctx, cfg) // does not wait for the other machines
	if err != nil {
		return err // says what is wrong here, why, and what to do
	}
	defer n.Close() // steps down, keeps membership
	return hold(ctx, n, a)
}

// A vip is what exactly one machine should have.
type vip interface {
	Fit(ctx context.Context) error                 // whether this machine could have it
	Up(ctx context.Context, d time.Duration) error // have it for at most that long from now
	Down() error
}

const (
	// ttl is how soon a machine that lost its power is replaced. The address lives
	// in the kernel, whose lifetimes are only accurate to a second, so the TTL cannot be shorter.
	ttl = 6 * time.Second

	// refresh is how often the address's lifetime is prolonged.
	refresh = 500 * time.Millisecond
)

// hold has the address up whenever this process leads, until ctx ends. The address never lives
// longer than the leadership is certain: if this process is killed or stopped, the address goes by
// itself before another machine can take it.
func hold(ctx context.Context, s recipes.Source, a vip) error {
	e := s.Recipes().Election("vip", recipes.ElectionOptions{TTL: ttl, Health: a.Fit})
	return e.Run(ctx, "", func(ctx context.Context, l *recipes.Leadership) error {
		log.Printf("this machine has the address, fence %d", l.Fence())
		for ctx.Err() == nil {
			if err := a.Up(ctx, time.Until(l.Deadline())); err != nil && ctx.Err() == nil {
				a.Down()
				return err // another machine may try
			}
			select {
			case <-time.After(refresh):
			case <-ctx.Done():
			}
		}
		log.Printf("this machine gives the address up: %v", context.Cause(ctx))
		return a.Down() // the next leader comes after this
	})
}
