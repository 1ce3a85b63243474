// Failover keeps one machine active among several: the lock's holder has the address, and the others wait. The example
// exists for its test, which fails over fifty times on a real etcd server in virtual time.
//
//	go run ./examples/failover
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"os/signal"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// An Address is a resource that exactly one machine should hold, such as a virtual IP.
type Address interface {
	Up(fence int64) error // rejects a fencing token lower than it has seen
	Down()
}

// serve keeps the address up whenever this process holds the lock, until ctx is done. It runs on a node, on a dialled
// client, and in tests.
func serve(ctx context.Context, s recipes.Source, a Address) error {
	vip := s.Recipes().Mutex("vip", recipes.LockOptions{TTL: 2 * time.Second})
	for {
		err := vip.Do(ctx, func(ctx context.Context, h *recipes.Held) error {
			defer a.Down()
			if err := a.Up(h.Fence()); err != nil {
				return err
			}
			<-ctx.Done() // the lock is lost, or this process stops
			return nil
		})
		if (err != nil && !errors.Is(err, recipes.ErrLost)) || ctx.Err() != nil {
			return err
		}
	}
}

// loggingAddress is an Address that only prints what happens.
type loggingAddress struct{}

func (loggingAddress) Up(fence int64) error {
	log.Printf("active, fence %d", fence)
	return nil
}

func (loggingAddress) Down() { log.Print("not active") }

func main() {
	socket := flag.String("socket", "", "control socket of the node (default $PEER_SOCKET, or /run/peer/peer.sock)")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *socket); err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, socket string) error {
	c, err := node.Dial(ctx, socket)
	if err != nil {
		return err
	}
	defer c.Close(context.Background())
	return serve(ctx, c, loggingAddress{})
}
