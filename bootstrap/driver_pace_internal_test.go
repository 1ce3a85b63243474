package bootstrap

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
)

// fakeGossip discovers a node on demand.
type news struct {
	changed chan struct{}
	met     []Peer
}

func (n *news) Peers() []Peer                { return n.met }
func (n *news) Changed() <-chan struct{}     { return n.changed }
func (n *news) SetPhase(string, string)      {}
func (n *news) AddTargets(...netip.AddrPort) {}
func (n *news) Conflicts() []gossip.Conflict { return nil }
func (n *news) tell() {
	n.met = append(n.met, Peer{ID: NewState().ID, Alive: true})
	close(n.changed)
	n.changed = make(chan struct{})
}

// A node that gossip discovers during a round is probed right after it.
func TestNewsAmidARound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &news{changed: make(chan struct{})}
		asked := false
		d := bareDriver(t, func() (Answer, error) {
			if asked {
				g.tell()
			}
			return Answer{}, ErrUnreachable
		})
		d.cfg.Gossip, asked = g, true
		d.moved, d.pause = time.Now().Add(-time.Hour), roundSlow
		d.ask()
		d.step()
		start := time.Now()
		d.awaitRound()
		if time.Since(start) > roundGap {
			t.Errorf("the next round began after %v", time.Since(start))
		}
	})
}
