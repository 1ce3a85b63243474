package gossip

import (
	"strings"

	"github.com/hashicorp/memberlist"
)

// A node without data calls too, if it sees no member: it may be the only one that got a new address.
// There may be a thousand such nodes. So only members follow these calls, and of the nodes that see
// each other only one calls. Gossip then tells the others.

// servedCall is sealed into such a call after the cluster's name, so that older builds ignore the call.
const servedCall = "\x00served"

// lostMembers reports whether this node has a cluster and no data, sees no member, and has the lowest
// ID of the nodes that it sees without data.
func (g *Gossip) lostMembers() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.peers {
		if p.Alive && (p.Member != "" || hasNoData(p) && p.ID < g.self.ID) {
			return false
		}
	}
	return hasNoData(g.self)
}

func hasNoData(p Peer) bool { return p.Phase == "served" || p.Phase == "joining" }

// goodbye begins the message by which a node without data tells the members that it stops on purpose.
// Its ID and its boot ID follow. memberlist does not say whether a node has left or died.
const goodbye = "goodbye 1 "

// sayGoodbye sends that message. If it is lost, the members miss this node for a while.
func (g *Gossip) sayGoodbye() {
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
				g.log.Debug("say goodbye to a member", "err", err)
			}
		}
	}
}

// NotifyMsg takes a goodbye.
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
