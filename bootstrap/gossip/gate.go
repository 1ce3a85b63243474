package gossip

import (
	"net"
	"sync"
)

// A Gate lets tests cut a node off from the network and reconnect it, like a pulled cable. While it is shut, packets
// vanish in both directions, connections made through it are closed, and new ones fail. The zero Gate is open, and a
// nil *Gate is always open.
type Gate struct {
	mu    sync.Mutex
	shut  bool
	noUDP bool
	conns map[net.Conn]struct{}
}

// Shut cuts the node off. It closes all open connections.
func (g *Gate) Shut() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.shut = true
	for c := range g.conns {
		c.Close()
	}
}

// ShutUDP drops packets and keeps connections, like a firewall that allows only TCP.
func (g *Gate) ShutUDP() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.noUDP = true
}

// Open reconnects the node.
func (g *Gate) Open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.shut, g.noUDP = false, false
}

// dropsPackets says whether packets vanish.
func (g *Gate) dropsPackets() bool {
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.shut || g.noUDP
}

// IsShut says whether the node is cut off.
func (g *Gate) IsShut() bool {
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.shut
}

// Add registers a connection with the gate. It returns false if the gate is shut.
func (g *Gate) Add(c net.Conn) bool {
	if g == nil {
		return true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.shut {
		return false
	}
	if g.conns == nil {
		g.conns = map[net.Conn]struct{}{}
	}
	g.conns[c] = struct{}{}
	return true
}

// Forget unregisters a connection.
func (g *Gate) Forget(c net.Conn) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.conns, c)
}
