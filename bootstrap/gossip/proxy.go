package gossip

import (
	"strings"

	"github.com/hashicorp/memberlist"
)

// A node without data also sends beacons if it sees no member, since it may be the only one with a new address. There
// may be a thousand such nodes. So only members act on these beacons, and among nodes that see each other only one
// sends them. Gossip informs the others.

// proxyBeaconSuffix is sealed into such a beacon after the cluster's name, to tell it from an ordinary beacon.
const proxyBeaconSuffix = "\x00served"

// lostMembers reports whether this node has a cluster but no data, and sees no member. The node must also have the
// lowest ID among the nodes without data that it sees.
func (g *Gossip) lostMembers() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.peers {
		reportsInstead := hasNoData(p) && p.ID < g.self.ID
		if p.Alive && (p.Member != "" || reportsInstead) {
			return false
		}
	}
	return hasNoData(g.self)
}

func hasNoData(p Peer) bool { return p.Phase == "served" || p.Phase == "joining" }

// goodbye is the prefix of the message that a node without data sends to the members when it stops on purpose. The
// node's ID and boot ID follow. The message is needed because memberlist does not say whether a node has left or died.
const goodbye = "goodbye 1 "

// sendGoodbye sends that message. If it is lost, the members report this node as missing for a while.
func (g *Gossip) sendGoodbye() {
	g.mu.Lock()
	self := g.self
	g.mu.Unlock()
	if !hasNoData(self) {
		return
	}
	for _, p := range g.Peers() {
		if p.Alive && p.Member != "" {
			to := &memberlist.Node{Name: p.ID, Addr: p.Gossip.Addr().AsSlice(), Port: p.Gossip.Port()}
			if err := g.list.SendBestEffort(to, []byte(goodbye+self.ID+" "+self.Boot)); err != nil {
				g.log.Debug("announce leave to a member", "err", err)
			}
		}
	}
}

// NotifyMsg handles a goodbye message.
func (d delegate) NotifyMsg(b []byte) {
	who, ok := strings.CutPrefix(string(b), goodbye)
	id, boot, _ := strings.Cut(who, " ")
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	if p, known := d.g.peers[id]; ok && known && p.Boot == boot {
		p.Goodbye = true
		d.g.peers[id] = p
	}
}
