// Appliance is the product of docs/appliance.md, acme: one binary and no configuration. Boxes are paired
// by a code, one of them has the virtual IP, and each serves the status page to the customer.
//
//	acme serve
//	acme status
package main

import (
	"context"
	"crypto/subtle"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes/setting"
	"github.com/quorate/quorate/vip"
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

	server := &http.Server{Addr: ":80", Handler: login(n, n.Handler(node.HandlerOptions{}))}
	defer server.Close()
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case <-ctx.Done():
		return nil
	case err := <-failed:
		return err
	case <-n.Done(): // the service manager starts the product again
		return n.Err()
	}
}

// holdAddress competes for the address in the setting "address". Follow also says when a box has other
// data, as after unpair; the box then gives the address up.
func holdAddress(ctx context.Context, n *node.Node) {
	var held netip.Prefix
	release := func() {}
	defer func() { release() }()
	for s := range setting.Follow(ctx, n, "address") {
		var address netip.Prefix
		if err := json.Unmarshal(s.Value, &address); err != nil && s.Value != nil {
			slog.Warn("the setting address is not like 10.0.0.100/24", "error", err)
			continue
		}
		if address == held {
			continue
		}
		release()
		if held = address; !address.IsValid() {
			continue
		}
		holding, stop := context.WithCancel(ctx)
		done := make(chan struct{})
		release = func() { stop(); <-done }
		go func() {
			defer close(done)
			err := vip.Hold(holding, n, "web", vip.Options{Addresses: []netip.Prefix{address}})
			slog.Info("this box no longer competes for the address", "why", err)
		}()
	}
}

// login stands for the product's own. Without a password nobody gets in.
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
