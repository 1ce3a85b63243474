// Appliance is acme, the product of docs/appliance.md: one binary and no configuration. Machines are paired by a code,
// one of them holds the virtual IP, and each serves the status page. They call their leader with mutual TLS, and
// restart one at a time after an update.
//
//	acme serve
//	acme status
package main

import (
	"context"
	"crypto/subtle"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes/setting"
)

const dataDir = "/var/lib/acme/quorate"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	app := &cli.App{Name: "acme", Usage: "an appliance", Commands: append(
		command.Commands(command.Options{Socket: dataDir + "/peer.sock"}),
		&cli.Command{Name: "serve", Usage: "run the product", Action: serve},
	)}
	code := command.Run(ctx, app, os.Args)
	stop()
	os.Exit(code)
}

func serve(c *cli.Context) error {
	ctx, cancel := context.WithCancel(c.Context)
	defer cancel()
	n, err := node.Start(ctx, node.Config{DataDir: dataDir, Command: "acme", Logger: slog.Default()})
	if err != nil {
		return err
	}
	defer n.Close()
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { holdAddress(ctx, n) })

	leader := newLeaderClient(n)
	pages := http.NewServeMux()
	pages.Handle("/", n.Handler(node.HandlerOptions{Operate: true})) // with buttons that requeue and cancel jobs
	pages.Handle("GET /leader", showLeader(leader))
	server := &http.Server{Addr: ":80", Handler: login(n, pages), ReadHeaderTimeout: 10 * time.Second}
	defer server.Close()

	healthy := func() error {
		_, err := callLeader(ctx, leader)
		return err
	}
	tasks := []func() error{
		server.ListenAndServe,
		func() error { return lead(ctx, n) },
		func() error { return serveCalls(ctx, n, leader) },
		func() error { return awaitUpdate(ctx, n, healthy) },
	}
	ended := make(chan error, len(tasks))
	for _, task := range tasks {
		running.Go(func() { ended <- task() })
	}
	select {
	case <-ctx.Done():
		return nil
	case err := <-ended:
		if ctx.Err() != nil {
			return nil
		}
		return err
	case <-n.Done(): // a supervisor restarts the product
		return n.Err()
	}
}

// login stands in for the product's authentication. It admits nobody until a password is set.
func login(n *node.Node, next http.Handler) http.Handler {
	password := setting.New(n, "password", "")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, given, _ := r.BasicAuth()
		if given == "" || subtle.ConstantTimeCompare([]byte(given), []byte(password.Load())) != 1 {
			w.Header().Set("WWW-Authenticate", `Basic realm="acme"`)
			http.Error(w, "log in first", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}
