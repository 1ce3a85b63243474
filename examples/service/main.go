// Service is a web service whose processes form their own cluster. All of them serve requests, and the elected one does
// the housekeeping.
//
//	go run ./examples/service    # alone; then open http://localhost:8080
//
// On three machines, with the same secret file on each:
//
//	(umask 077; peer secret new > /etc/acme/cluster.secret)
//	service -data /var/lib/acme -listen :8080 -join 10.0.0.1,10.0.0.2,10.0.0.3
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func main() {
	var (
		listen = flag.String("listen", "localhost:8080", "address of the service")
		data   = flag.String("data", "", "directory for what this machine must keep, needed with -join")
		join   = flag.String("join", "", "addresses of all machines, the same list on each; empty: this one alone")
		port   = flag.Int("port", 0, "first of the three ports that the machines use among themselves (default 4780)")
		secret = flag.String("secret", "/etc/acme/cluster.secret", "file with the cluster's secret")
	)
	flag.Parse()
	cfg := node.Config{DataDir: *data, Logger: slog.Default()}
	if *join != "" {
		cfg.Cluster = "acme"
		cfg.Join = strings.Split(*join, ",")
		cfg.BasePort = *port
		cfg.Secret = node.SecretFile(*secret)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, cfg, *listen); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, cfg node.Config, listen string) error {
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	defer l.Close()
	n, err := node.Start(ctx, cfg) // does not wait for the other machines
	if err != nil {
		return err // says what is wrong here, why, and what to do
	}
	defer n.Close() // another machine does the housekeeping at once
	log.Print("open http://", l.Addr())
	server, failed := &http.Server{Handler: handler(n), ReadHeaderTimeout: 10 * time.Second}, make(chan error, 1)
	go func() { failed <- server.Serve(l) }()
	ctx, end := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer end()
	wg.Go(func() { n.Election("housekeeping").Run(ctx, n.Status().Name, housekeeping) })
	select {
	case err := <-failed:
		return err
	case <-n.Done(): // the node has failed; a supervisor may restart the program
		return n.Err()
	case <-ctx.Done(): // shutting down
		shutdownCtx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		return server.Shutdown(shutdownCtx) // finishes requests in flight
	}
}

// housekeeping runs on one machine at a time. Its ctx is cancelled before another can lead.
func housekeeping(ctx context.Context, _ *recipes.Leadership) error {
	log.Print("this machine does the housekeeping")
	for {
		select {
		case <-time.After(time.Minute):
			log.Print("cleaning up")
		case <-ctx.Done():
			return nil
		}
	}
}

// handler responds with the node's name. It also reports quorum loss, so that a load balancer can avoid this machine.
func handler(n *node.Node) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
		defer cancel()
		election, err := n.Election("housekeeping").Info(ctx)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintf(w, "%s answers", n.Status().Name)
		if election.Leader != nil {
			fmt.Fprintf(w, ", and %s does the housekeeping", election.Leader.Value)
		}
		fmt.Fprintln(w)
	})
}
