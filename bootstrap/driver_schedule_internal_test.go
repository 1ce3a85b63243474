package bootstrap

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
)

// fakeGossip discovers a node on demand.
type fakeGossip struct {
	changed chan struct{}
	peers   []gossip.Peer
}

func (g *fakeGossip) Peers() []gossip.Peer         { return g.peers }
func (g *fakeGossip) Changed() <-chan struct{}     { return g.changed }
func (g *fakeGossip) SetPhase(string, string)      {}
func (g *fakeGossip) AddTargets(...netip.AddrPort) {}
func (g *fakeGossip) Conflicts() []gossip.Conflict { return nil }
func (g *fakeGossip) discoverNode() {
	g.peers = append(g.peers, gossip.Peer{ID: rules.NewState().ID, Alive: true})
	close(g.changed)
	g.changed = make(chan struct{})
}

// A node that gossip discovers during a round is probed right after it.
func TestGossipChangeDuringRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &fakeGossip{changed: make(chan struct{})}
		asked := false
		d := bareDriver(t, func() (rules.PeerStatus, error) {
			if asked {
				g.discoverNode()
			}
			return rules.PeerStatus{}, rpc.ErrUnreachable
		})
		d.cfg.Gossip, asked = g, true
		d.lastActivity, d.interval = time.Now().Add(-time.Hour), slowInterval
		d.probeAll()
		d.step()
		start := time.Now()
		d.awaitRound()
		if time.Since(start) > minInterval {
			t.Errorf("the next round began after %v", time.Since(start))
		}
	})
}
