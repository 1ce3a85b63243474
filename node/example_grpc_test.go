package node_test

import (
	"context"
	"log"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/quorate/quorate/node"
)

// serveWithRotation serves gRPC at addr until ctx is done. Whenever the node drops a secret, a new server takes over and
// the old one drains its connections, since a machine may just have been shut out.
func serveWithRotation(ctx context.Context, n *node.Node, addr string) error {
	var drains sync.WaitGroup
	defer drains.Wait()
	drain := func(old *grpc.Server) {
		drains.Go(func() {
			defer time.AfterFunc(3*time.Second, old.Stop).Stop() // a stream may never end by itself
			old.GracefulStop()
		})
	}
	start := func() (*grpc.Server, net.Listener, error) {
		server := grpc.NewServer(grpc.Creds(credentials.NewTLS(n.ServerTLS())))
		healthpb.RegisterHealthServer(server, health.NewServer()) // your services
		l, err := net.Listen("tcp", addr)
		if err == nil {
			drains.Go(func() { server.Serve(l) })
		}
		return server, l, err
	}

	server, l, err := start()
	defer func() { drain(server) }()
	if err != nil {
		return err
	}
	for e := range n.Events(ctx) {
		if e.Type != "secret_dropped" && e.Type != "reset" { // reset: events were missed
			continue
		}
		old := server
		l.Close()
		server, l, err = start() // first, so that the old server's clients can reconnect
		drain(old)
		if err != nil {
			return err
		}
	}
	return n.Err()
}

// A gRPC server with mutual TLS from the cluster secret, which shuts out a removed machine when the secret changes.
func ExampleNode_ServerTLS_grpc() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{DataDir: "/var/lib/acme"})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	log.Print(serveWithRotation(ctx, n, ":8443"))
}
