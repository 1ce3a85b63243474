package gossip

import (
	"slices"
	"time"
)

func (g *Gossip) updatePeer(p Peer, alive bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	old, known := g.peers[p.ID]
	p.Alive, p.Since = alive, now
	if !p.Foreign {
		p.Foreign = g.self.Member != "" && p.Member != "" && p.Member != g.self.Member
	}
	if known {
		if old.Alive == alive && old.Boot == p.Boot { // a new Boot means a restart that nobody noticed
			p.Since = old.Since
		}
		if old.Boot == p.Boot {
			p.UDP = old.UDP
		}
		p.Goodbye = old.Goodbye && old.Boot == p.Boot && (old.Alive || !alive)
		if p == old {
			return
		}
	} else if len(g.peers) >= maxPeers && !g.dropOldest() {
		return
	}
	g.peers[p.ID] = p
	g.changed.Broadcast()
}

// setListed records whether memberlist has the node as alive.
func (g *Gossip) setListed(id string, alive bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.listed, id)
	if alive {
		g.listed[id] = true
	}
}

// wronglyDead reports whether the peer counts as dead only because it was once foreign. memberlist has listed the peer
// as alive all the time, so it will never report a join for it.
func (g *Gossip) wronglyDead(id string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.listed[id] && !g.peers[id].Alive
}

// dropOldest drops the peer that died first.
func (g *Gossip) dropOldest() bool {
	var oldest string
	for id, p := range g.peers {
		if !p.Alive && (oldest == "" || p.Since.Before(g.peers[oldest].Since)) {
			oldest = id
		}
	}
	delete(g.peers, oldest)
	return oldest != ""
}

// recordPing records an answer by UDP. It does not signal Changed, because such answers arrive every second.
func (g *Gossip) recordPing(id string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if p, ok := g.peers[id]; ok {
		p.UDP = time.Now()
		g.peers[id] = p
	}
}

func (g *Gossip) recordConflict(c Conflict) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if i := slices.IndexFunc(g.conflicts, func(o Conflict) bool { return o.ID == c.ID && o.Other == c.Other }); i >= 0 {
		g.conflicts[i].Seen = c.Seen
		return
	}
	if len(g.conflicts) >= maxConflicts {
		g.conflicts = slices.Delete(g.conflicts, 0, 1)
	}
	g.conflicts = append(g.conflicts, c)
	g.changed.Broadcast()
}
