// Discovery finds gRPC servers by name. Run alone, it shows that on one machine: a
// node, three replicas in processes of their own, and calls that use them in turn. Then it kills
// one, and no call notices.
//
//	go run ./examples/discovery
//
// A replica of its own, on the machine of a node, at that machine's address:
//
//	go run ./examples/discovery -replica box1 -listen 10.0.0.1:0 -socket /run/peer/peer.sock
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/grpcresolver"
)

// config makes gRPC use all replicas in turn, and retry a greeting that was lost with a dying
// replica. Greeting twice does no harm.
const config = `{` + grpcresolver.Balancing + `,
	"methodConfig": [{"name": [{}], "waitForReady": true, "retryPolicy": {
		"maxAttempts": 5, "initialBackoff": "0.01s", "maxBackoff": "0.1s", "backoffMultiplier": 2,
		"retryableStatusCodes": ["UNAVAILABLE"]
	}}]
}`

func main() {
	replica := flag.String("replica", "", "be the replica of that name")
	socket := flag.String("socket", os.Getenv("PEER_SOCKET"), "control socket of the node")
	listen := flag.String("listen", "127.0.0.1:0", "address to serve on, at which the callers' machines reach this one")
	attached := flag.Bool("attached", false, "end when standard input does")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if *attached {
		go func() {
			io.Copy(io.Discard, os.Stdin)
			stop()
		}()
	}
	var err error
	if *replica != "" {
		err = serve(ctx, *socket, *replica, *listen)
	} else {
		err = runDemo(ctx, os.Stdout)
	}
	if err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

// serve runs and registers a replica until ctx is done.
func serve(ctx context.Context, socket, name, listen string) error {
	c, err := node.Dial(ctx, socket, recipes.Options{TTL: 2 * time.Second})
	if err != nil {
		return err
	}
	defer c.Close(context.Background())
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	s := grpc.NewServer()
	s.RegisterService(&greeterService, greeter{name})
	r, err := c.Register(ctx, recipes.Instance{Service: "greeter", ID: name, Addr: l.Addr().String()})
	if err != nil {
		return err
	}
	log.Printf("%s serves at %s", name, l.Addr())
	defer context.AfterFunc(ctx, func() {
		shutdownCtx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		r.Close(shutdownCtx)    // deregister first, so that no new calls arrive
		time.Sleep(time.Second) // keep serving until the clients' caches have the removal
		s.GracefulStop()
	})()
	return s.Serve(l)
}

// runDemo starts a node and three replicas, calls them, and kills one.
func runDemo(ctx context.Context, out io.Writer) error {
	n, err := node.Start(ctx, node.Config{})
	if err != nil {
		return err
	}
	defer n.Close()
	self, err := os.Executable()
	if err != nil {
		return err
	}
	var replicas []*exec.Cmd
	for _, name := range []string{"ann", "bob", "eve"} {
		r := exec.Command(self, "-replica", name, "-socket", n.Socket(), "-attached")
		r.Stderr = os.Stderr
		if _, err := r.StdinPipe(); err != nil { // it closes when this process dies, however it does
			return err
		}
		if err := r.Start(); err != nil {
			return err
		}
		defer r.Wait()
		defer r.Process.Signal(syscall.SIGTERM)
		replicas = append(replicas, r)
	}
	conn, err := grpc.NewClient("peer:///greeter", grpcresolver.DialOptions(n,
		grpc.WithDefaultServiceConfig(config), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := callUntil(ctx, conn, n, out, 3); err != nil {
		return err
	}
	fmt.Fprintln(out, "killing eve")
	if err := replicas[2].Process.Kill(); err != nil {
		return err
	}
	return callUntil(ctx, conn, n, out, 2)
}

// callUntil calls until want replicas are registered and each has responded.
func callUntil(ctx context.Context, conn *grpc.ClientConn, n *node.Node, out io.Writer, want int) error {
	for answered := map[string]bool{}; ; {
		registered, _ := n.Service("greeter").List()
		if len(registered) != want {
			clear(answered)
		}
		answer, err := greet(ctx, conn)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%s (%d registered)\n", answer, len(registered))
		answered[answer] = true
		if len(registered) == want && len(answered) == want {
			return nil
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
