package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
	"github.com/quorate/quorate/vip"
)

// holdAddress campaigns for the virtual IP in the setting "address". It releases the address if the setting disappears,
// as after unpair.
//
// A mistyped value is rejected and reported in the status, and the former address stays. An address outside the local
// subnets counts as mistyped if the former address is inside one. Otherwise the machine waits for the new subnet, since
// DHCP may be late.
func holdAddress(ctx context.Context, n *node.Node) {
	var held atomic.Value // the netip.Prefix being campaigned for
	held.Store(netip.Prefix{})
	release := func() {}
	defer func() { release() }()
	var last setting.Info
	for s := range setting.Follow(ctx, n, "address") {
		if s.Number == last.Number && string(s.Value) == string(last.Value) {
			continue
		}
		last = s
		n.Recipes().NoteSetting("address", recipes.Applied{}) // clears the rejection of an earlier version
		refuse := func(why error) {
			n.Recipes().NoteSetting("address", recipes.Applied{Version: s.Number, Refused: true, Error: why.Error()})
		}
		var address netip.Prefix
		if err := json.Unmarshal(s.Value, &address); err != nil && s.Value != nil {
			refuse(fmt.Errorf("%s is not like 10.0.0.100/24", s.Value))
			continue
		}
		if address == held.Load() {
			continue
		}
		unreachable := address.IsValid() && !inOwnSubnet(address)
		if unreachable && inOwnSubnet(held.Load().(netip.Prefix)) {
			refuse(fmt.Errorf("%v is in no subnet of this box; if the boxes move there, set it again afterwards", address.Addr()))
			continue
		}
		release()
		former := held.Swap(address).(netip.Prefix)
		holding, stop := context.WithCancel(ctx)
		done := make(chan struct{})
		release = func() { stop(); <-done }
		go func() {
			defer close(done)
			if err := campaign(holding, n, address); err != nil {
				refuse(err)
				held.Store(former)
				_ = campaign(holding, n, former) // the rejection is already reported
			}
		}()
	}
}

// inOwnSubnet reports whether a local subnet contains address.
func inOwnSubnet(address netip.Prefix) bool {
	own, _ := net.InterfaceAddrs() // after an error the list is empty
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		subnet, ok := a.(*net.IPNet)
		return ok && subnet.Contains(address.Addr().AsSlice())
	})
}

// campaign competes for the address, if there is one, until ctx is done. It fails if this machine cannot hold it.
func campaign(ctx context.Context, n *node.Node, address netip.Prefix) error {
	if !address.IsValid() {
		return nil
	}
	err := vip.Hold(ctx, n, "web", vip.Options{Addresses: []netip.Prefix{address}, WaitForDevice: true, Logger: slog.Default()})
	if errors.Is(err, context.Canceled) || errors.Is(err, recipes.ErrClosed) {
		return nil
	}
	return err
}
