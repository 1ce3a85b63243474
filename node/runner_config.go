package node

import (
	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
)

// memberConfig returns the member's configuration for the roster r, or for a single node if r is nil.
func (n *Node) memberConfig(r *bootstrap.Roster) embed.Config {
	f := n.identity.load().files
	c := embed.Config{
		Name: n.state.ID, Dir: n.dir.Member(), WALDir: n.cfg.WALDir,
		PeerURL: peerURL(n.state.Ports.Raft), ListenURL: n.listenURL, Token: "quorate/v1/" + singleCluster + "/" + n.state.ID,
		PeerTLS: embed.PeerTLS{
			CertFile: f.CertFile, KeyFile: f.KeyFile, ClientCertFile: f.ClientCertFile, ClientKeyFile: f.ClientKeyFile,
			CAFile: f.CAFile, ServerName: f.ServerName, AllowedCNs: f.AllowedCNs,
		},
		Socket: n.etcdSocket, SocketMode: n.sockets.mode, Meanwhile: n.runner.slot,
		Tick: n.config().Timing.Tick, Election: n.config().Timing.Election, MinFreeBytes: minFreeBytes,
		Logger: n.log, OnFatal: n.fatal, EtcdConfig: n.cfg.EtcdConfig, Governed: n.removeMember,
	}
	if n.peerURL != "" {
		c.PeerURL = n.peerURL
	}
	if r != nil {
		c.InitialCluster, c.Token = r.InitialCluster(), r.Token()
		c.PeerURL = n.peerURL // this node's present address, where it answers the others
	}
	return c
}
