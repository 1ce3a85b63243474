package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

const (
	networkFile = "/var/lib/acme/network/trial.json"
	ownRoutes   = "77" // the protocol number that marks acme's routes
)

// Network is the value of the setting "network".
type Network struct {
	Blocked []netip.Prefix // the machines exchange no packets with these addresses
}

// Validate accepts only IPv4 networks.
func (n Network) Validate() error {
	for _, blocked := range n.Blocked {
		if !blocked.Addr().Is4() {
			return fmt.Errorf("%v is not like 192.0.2.0/24", blocked)
		}
	}
	return nil
}

// applyNetwork applies the setting "network" until ctx is done. A version that cuts a machine off is reverted.
func applyNetwork(ctx context.Context, n *node.Node) error {
	machine, err := os.Hostname()
	if err != nil {
		return err
	}
	me, err := n.Register(ctx, recipes.Instance{Service: "machines", ID: machine, Addr: recipes.NoAddr}, recipes.RegisterOptions{NoWait: true})
	if err != nil {
		return err
	}
	_ = os.MkdirAll(filepath.Dir(networkFile), 0o700) // without it, the status says why no new version is tried
	return setting.New(n, "network", Network{}).ApplyOnTrial(ctx, me, replaceRoutes, setting.TrialOptions{StateFile: networkFile})
}

// replaceRoutes replaces all routes of acme, whatever an earlier call or process has left.
func replaceRoutes(ctx context.Context, v setting.Version[Network]) error {
	err := runIP(ctx, "route", "flush", "proto", ownRoutes)
	if err != nil && !errors.Is(err, exec.ErrNotFound) { // without the tool there are no such routes
		return err
	}
	for _, blocked := range v.Value.Blocked {
		if err := runIP(ctx, "route", "add", "blackhole", blocked.Masked().String(), "proto", ownRoutes); err != nil {
			return err
		}
	}
	return nil
}

func runIP(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, "ip", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("ip %v: %w: %s", args, err, out)
	}
	return nil
}
