package core

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
)

// startCluster opens the node's ports, and starts gossip, the driver and the cluster RPC. A node
// with data starts its member without asking other nodes. startCluster waits for that start, so
// that Start can return an error if the data is faulty.
func (n *Core) startCluster(ctx context.Context) error {
	cfg := n.Config()
	list, err := cfg.JoinList()
	if err != nil {
		return err
	}
	f := &env.Cluster{}
	defer func() {
		if f.Driver == nil { // f was not published, so no other code closes its ports
			f.Close()
		}
	}()
	seeds, search := list.Addrs, cfg.Search(list, n.Hook.Resolve)
	listen := address.Listen(cfg.Listen, seeds)
	if f.Sockets, err = n.bind(listen, cfg.Ports); err != nil {
		return err
	}
	own, err := n.ownAddresses(ctx, listen, list, f.Sockets.Ports)
	if err != nil {
		return err
	}
	f.Own = own.Advertise
	if s := n.Setup(); s.Paired && len(s.File.Join) == 0 {
		// The first inviter knows no other machine. Let it discover itself, since an empty result is reported
		// as a problem.
		search.Discover = func(context.Context) ([]string, error) { return []string{f.Own.Gossip.String()}, nil }
	}
	if err := n.keepPorts(f.Sockets.Ports); err != nil {
		return err
	}
	server, client, err := n.Identity.TLSConfigs()
	if err != nil {
		return err
	}
	f.Asker = bootstrap.NewAsker(bootstrap.AskConfig{TLS: client, Cluster: cfg.Cluster, Gate: n.Hook.Gate, Compare: n.Identity.CompareSecrets})
	if err := n.claimIdentity(ctx, f.Asker, f.Own.RPC); err != nil {
		return err
	}
	raft := netip.AddrPortFrom(listen, uint16(f.Sockets.Ports.Raft))
	if raft, err = n.tapRaft(raft, server, client); err != nil {
		return err
	}
	n.raft.listenURL, n.raft.peerURL = address.RaftURL(raft), f.Own.PeerURL
	boot, key := bootstrap.NewBoot(), n.Identity.Secrets().GossipKey()
	f.Gossip, err = bootstrap.StartGossip(bootstrap.GossipConfig{
		Cluster: cfg.Cluster, Key: key[:], TCP: f.Sockets.TCP, UDP: f.Sockets.UDP, Seeds: seeds, Named: cfg.NamedPorts(list, f.Sockets.Ports.Gossip), Logger: n.Log, Gate: n.Hook.Gate,
		Secrets: n.Identity.GossipSecrets(), Other: n.otherPackets(f),
		Self: bootstrap.Peer{ID: n.state.ID, Name: cfg.Name, Boot: boot, Phase: "waiting", Version: own.Version, Problems: n.monitor.problemsMark(),
			Gossip: own.Advertise.Gossip, RPC: own.Advertise.RPC, Raft: netip.AddrPortFrom(own.Advertise.Gossip.Addr(), uint16(f.Sockets.Ports.Raft))},
	})
	if err != nil {
		return err
	}
	f.Route = n.parts.Connect(f.Asker)
	hadData := n.state.Started || n.state.Member
	n.state.WALDir = cfg.WALDir // the driver saves it
	n.Runner.saved.Store(new(n.state))
	driver, err := bootstrap.StartDriver(bootstrap.DriverConfig{
		State: n.state, Boot: boot, Save: n.Runner.save, Reset: env.ResetCommand(n.Dir),
		Own: own, Seeds: seeds, Search: search, Member: n.Runner, Ask: f.Route.Ask, NextLeader: f.Route.NextLeader, Gossip: f.Gossip, Logger: n.Log,
		Notify: n.noteStep,
	})
	if err != nil {
		return n.withAdvice(err)
	}
	f.Driver, f.Member = driver, driver
	n.owner.Publish(func(s *env.Setup) { s.Cluster = f })
	f.RPC, err = bootstrap.ServeRPC(bootstrap.RPCConfig{
		Listener: f.Sockets.RPC, TLS: server, Cluster: cfg.Cluster, Answer: n.attest, Asked: f.Member.Asked, Ended: n.endLeases, Logger: n.Log, Gate: n.Hook.Gate,
		Etcd: n.parts.Etcd, Files: n.Files.Serve, Secret: n.parts.Secret, Pair: n.parts.Pair, Records: n.parts.Records, Problems: n.monitor.serveProblems,
	})
	if err != nil {
		return err
	}
	if hadData {
		return n.awaitFirstStart(ctx)
	}
	return nil
}

// raftURLs say where the member listens.
type raftURLs struct {
	listenURL string                            // where the member listens, if that differs from its peer URL
	peerURL   string                            // where the others reach the member; empty for a single node
	tapped    map[netip.AddrPort]netip.AddrPort // the cached result of Hook.Raft
}

// bind opens the node's ports. After a restart in a test, the test's proxy (hook.Raft) still listens on
// the raft port, so bind uses the port behind the proxy.
func (n *Core) bind(listen netip.Addr, want bootstrap.Ports) (*bootstrap.Sockets, error) {
	public := want.Raft
	inner, tapped := n.raft.tapped[netip.AddrPortFrom(listen, uint16(public))]
	if tapped {
		want.Raft = int(inner.Port())
	}
	s, err := bootstrap.Bind(listen, want, n.state.Ports)
	if tapped && err == nil {
		s.Ports.Raft = public
	}
	return s, err
}

// otherPackets returns a filter for the packets that gossip must not handle. It offers packets
// to Parts.Packet. It drops the address broadcasts of other nodes (see gossip.IsCall) while the
// machine has lost the advertised address. Contacting those nodes would give them the old address, and
// gossip would need many seconds to correct that.
func (n *Core) otherPackets(f *env.Cluster) func([]byte, netip.AddrPort) bool {
	own := f.Own.Gossip.Addr()
	had := address.IsLocal(own) // behind NAT the advertised address is never local
	return func(packet []byte, from netip.AddrPort) bool {
		if gossip.IsCall(packet) {
			return had && !address.IsLocal(own)
		}
		return n.parts.Packet(f.Sockets, packet, from)
	}
}

// tapRaft returns the address on which the member listens. That is the address public, unless a test
// has put a proxy at that address.
func (n *Core) tapRaft(public netip.AddrPort, server, client *tls.Config) (netip.AddrPort, error) {
	if n.Hook.Raft == nil {
		return public, nil
	}
	if inner, ok := n.raft.tapped[public]; ok { // the test still listens there
		return inner, nil
	}
	inner, err := n.Hook.Raft(public, server, client)
	n.raft.tapped = map[netip.AddrPort]netip.AddrPort{public: inner}
	return inner, err
}

// attest returns what this node tells others about itself.
func (n *Core) attest() bootstrap.Answer {
	a := n.Cluster().Member.Answer()
	a.Leaderless = n.monitor.leaderless.For() >= diagnosis.LeaderlessGrace
	a.Problems, a.Relays = n.monitor.problemDigests()
	return a
}

// noteStep turns a step of the driver into an event. The driver's "started" becomes
// "member_started", since "started" is the event at the end of Start.
func (n *Core) noteStep(e bootstrap.DriverEvent) {
	if e.Type == "started" {
		e.Type = "member_started"
	}
	n.Events.Add(events.Event{Type: e.Type, Text: e.Text})
}

// awaitFirstStart waits until the driver has tried to start the member, or has
// decided not to. A member may die during its start because its disk is an old
// copy. The other nodes know whether the disk is an old copy; see awaitVerdict.
func (n *Core) awaitFirstStart(ctx context.Context) error {
	tried := n.Runner.tried
	var failed error
	var died time.Time
	var look <-chan time.Time
	for {
		changed := n.Cluster().Driver.Changed()
		switch k := n.Cluster().Driver.Status().Plan; k {
		case "", bootstrap.Restart, bootstrap.Start, bootstrap.Settle:
		default:
			return nil // Status reports why
		}
		select {
		case <-tried:
			failed = n.Runner.first
			if !errors.Is(failed, embed.ErrDamaged) {
				return failed
			}
			tried, died = nil, time.Now()
			n.Cluster().Driver.Hurry()
			t := time.NewTicker(verdictEvery)
			defer t.Stop()
			look = t.C
		case <-look:
			if n.unblamed(died) {
				return failed
			}
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("start member: %w", context.Cause(ctx))
		}
	}
}

// ownAddresses returns this node's record for rosters and cluster RPC answers.
func (n *Core) ownAddresses(ctx context.Context, listen netip.Addr, list bootstrap.JoinList, p bootstrap.Ports) (bootstrap.Own, error) {
	cfg := n.Config()
	is := cfg.Is(list, p.Gossip)
	find := bootstrap.OwnAddr{Explicit: cfg.Advertise, Listen: listen, Seeds: list.Addrs, Port: p.Gossip}
	addr, err := n.chooseAddress(ctx, find, cfg.Search(list, n.Hook.Resolve), is)
	if err != nil {
		return bootstrap.Own{}, err
	}
	return bootstrap.Own{
		Cluster: cfg.Cluster, Voters: cfg.Voters, JoinOnly: cfg.StartAlone, Manual: cfg.NoHeal, Join: list.Texts(), Is: is, Name: cfg.Name, Version: diagnosis.BuildVersion(), Database: cfg.Database,
		Advertise: bootstrap.Founder{
			ID: n.state.ID, Gossip: netip.AddrPortFrom(addr, uint16(p.Gossip)), RPC: netip.AddrPortFrom(addr, uint16(p.RPC)),
			PeerURL: address.RaftURL(netip.AddrPortFrom(addr, uint16(p.Raft))),
		},
	}, nil
}

func (n *Core) keepPorts(p bootstrap.Ports) error {
	if n.state.Ports == p {
		return nil
	}
	n.state.Ports = p
	return n.saveState()
}
