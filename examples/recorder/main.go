// Recorder is the control plane of a video recorder on three machines. Any of them takes edits, and lists the cameras.
// The live machines share the cameras, and each keeps recording its own without quorum, also after a restart.
//
//	go run ./examples/recorder    # alone
//	curl -X PUT localhost:8080/cameras/door -d '{"site":"hq","url":"rtsp://door.example/main"}'
//	curl 'localhost:8080/cameras?site=hq'    # for the next page, add &cursor= and the response's "next"
//	curl -X DELETE localhost:8080/cameras/door
//
// On three machines, with the same secret file on each:
//
//	(umask 077; peer secret new > /etc/acme/cluster.secret)
//	recorder -data /var/lib/acme -join 10.0.0.1,10.0.0.2,10.0.0.3
//
// Its HTTP API has no authentication, so it listens on localhost.
package main

import (
	"context"
	"errors"
	"flag"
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
		listen = flag.String("listen", "localhost:8080", "address of the HTTP API")
		name   = flag.String("name", "", "name of this machine (default: the host name)")
		data   = flag.String("data", "", "directory for what this machine must keep, needed with -join")
		join   = flag.String("join", "", "addresses of all machines, the same list on each; empty: this one alone")
		port   = flag.Int("port", 0, "first of the three ports that the machines use among themselves (default 4780)")
		secret = flag.String("secret", "/etc/acme/cluster.secret", "file with the cluster's secret")
	)
	flag.Parse()
	cfg := node.Config{Name: *name, DataDir: *data, Logger: slog.Default()}
	if *join != "" {
		cfg.Cluster, cfg.Join, cfg.BasePort, cfg.Secret = "acme", strings.Split(*join, ","), *port, node.SecretFile(*secret)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, cfg, *listen); !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

// run returns when ctx is done, or one of the program's parts has failed.
func run(ctx context.Context, cfg node.Config, listen string) error {
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	defer l.Close()
	n, err := node.Start(ctx, cfg) // does not wait for the other machines
	if err != nil {
		return err
	}
	defer n.Close()
	machine := n.Status().Name
	// Without NoWait, a machine that starts without quorum would wait here, and record nothing.
	me, err := n.Register(ctx, recipes.Instance{Service: "recorders", ID: machine, Addr: recipes.NoAddr}, recipes.RegisterOptions{NoWait: true})
	if err != nil {
		return err
	}
	log.Print("open http://", l.Addr(), "/cameras")
	server := &http.Server{Handler: newAPI(n), ReadHeaderTimeout: 10 * time.Second}

	var parts sync.WaitGroup
	defer parts.Wait()
	defer server.Close()
	ctx, stop := context.WithCancelCause(ctx)
	parts.Go(func() { stop(server.Serve(l)) })
	parts.Go(func() { stop(placeCameras(ctx, n, me)) })
	parts.Go(func() { stop(recordCameras(ctx, n, machine)) })
	<-ctx.Done()
	return context.Cause(ctx)
}
