package core

import (
	"context"
	"net/netip"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/env"
)

// A client is a served node that never gets a member: see node.Config.Client. It runs neither gossip nor a
// cluster RPC server, so no other node knows it.

// startClient begins to look for the members.
func (n *Core) startClient() error {
	list, err := n.cfg.JoinList()
	if err != nil {
		return err
	}
	_, client, err := n.Identity.Current().TLSConfigs()
	if err != nil {
		return err
	}
	f := &env.Cluster{Asker: bootstrap.NewAsker(bootstrap.AskConfig{TLS: client, Cluster: n.cfg.Cluster, Gate: n.Hook.Gate})}
	f.Route = n.parts.Connect(f.Asker)
	rpc := func(gossip []netip.AddrPort) []netip.AddrPort { return rpcAddrs(gossip, n.cfg.Ports) }
	f.Driver = bootstrap.StartSearchingClient(bootstrap.ClientConfig{
		State: n.state, Cluster: n.cfg.Cluster, Ask: f.Route.Ask, NextLeader: f.Route.NextLeader, Local: address.IsLocal, Save: n.Dir.SaveState, Logger: n.Log,
		Seeds: func(context.Context) []netip.AddrPort { return rpc(list.Addrs) },
	}, n.cfg.Search(list, n.Hook.Resolve), n.cfg.Ports.Gossip, rpc)
	n.owner.Publish(func(s *env.Setup) { s.Cluster = f })
	return nil
}

// rpcAddrs returns the cluster RPC addresses for these gossip addresses. If a machine uses the
// configured gossip port, it is assumed to use the configured RPC port too. On any other machine,
// the RPC port is the gossip port plus one.
func rpcAddrs(gossip []netip.AddrPort, p bootstrap.Ports) (addrs []netip.AddrPort) {
	for _, a := range gossip {
		port := a.Port() + 1
		if int(a.Port()) == p.Gossip && p.RPC != 0 {
			port = uint16(p.RPC)
		}
		addrs = append(addrs, netip.AddrPortFrom(a.Addr(), port))
	}
	return addrs
}
