package gossip

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/quorate/quorate/bootstrap/rules"
)

// delegate is what memberlist calls. It is called with memberlist's locks held
// and on its packet loop, so nothing here blocks or calls memberlist back.
type delegate struct{ g *Gossip }

var (
	_ memberlist.Delegate         = delegate{}
	_ memberlist.EventDelegate    = delegate{}
	_ memberlist.AliveDelegate    = delegate{}
	_ memberlist.MergeDelegate    = delegate{}
	_ memberlist.ConflictDelegate = delegate{}
	_ memberlist.PingDelegate     = delegate{}
)

// NodeMeta returns the metadata that this node publishes about itself.
func (d delegate) NodeMeta(limit int) []byte {
	b := *d.g.meta.Load()
	if len(b) > limit { // memberlist would panic; not expected, since encodeMeta stays within the limit
		return nil
	}
	return b
}

func (delegate) GetBroadcasts(int, int) [][]byte { return nil }

// exchange is sent with the member list in a full exchange. It identifies the sender.
type exchange struct {
	Format  int    `json:"f"`
	Cluster string `json:"c"`
	ID      string `json:"i"`
}

func (d delegate) LocalState(bool) []byte {
	b, _ := json.Marshal(exchange{MetaFormat, clusterHash(d.g.cfg.Cluster), d.g.cfg.Self.ID}) // cannot fail: strings
	return b
}

// MergeRemoteState is called after the other side's member list was merged. It is too
// late to refuse a node here; NotifyAlive has already checked each node. So
// MergeRemoteState only logs and counts strangers (nodes of other clusters).
func (d delegate) MergeRemoteState(b []byte, _ bool) {
	if err := checkExchange(d.g.cfg.Cluster, b); err != nil {
		d.g.log.Debug("gossip from an unknown node", "err", err)
		d.g.strangers.Add(1)
	}
}

func checkExchange(cluster string, b []byte) error {
	if len(b) > memberlist.MetaMaxSize {
		return fmt.Errorf("%w: it has %d bytes", errMeta, len(b))
	}
	var e exchange
	if err := json.Unmarshal(b, &e); err != nil {
		return fmt.Errorf("%w: %w", errMeta, err)
	}
	if e.Format < 1 || !rules.ValidID(e.ID) {
		return errMeta
	}
	if e.Cluster != clusterHash(cluster) {
		return errOtherCluster
	}
	return nil
}

// NotifyAlive returns an error to refuse a node that does not belong to this cluster. It also refuses a member of
// another cluster with our name and secret: the two clusters must never merge. Such a member is recorded, so that it
// can be asked and reported.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	p, err := d.decodePeer(n)
	if err != nil {
		d.g.strangers.Add(1)
		return err
	}
	if p.ID == d.g.cfg.Self.ID {
		return nil
	}
	if ours := d.g.memberHash(); ours != "" && p.Member != "" && p.Member != ours {
		p.Foreign = true
		d.g.updatePeer(p, false)
		return fmt.Errorf("%w: member of roster %s, this node of %s", errOtherCluster, p.Member, ours)
	}
	if d.g.wronglyDead(p.ID) {
		d.g.updatePeer(p, true)
	}
	return nil
}

// NotifyMerge refuses the whole member list at a join if a stranger is on it. It leaves members of another cluster with
// our name and secret to NotifyAlive, because a new node may legitimately know both clusters.
func (d delegate) NotifyMerge(nodes []*memberlist.Node) error {
	for _, n := range nodes {
		if n.State != memberlist.StateAlive {
			continue // memberlist does not add dead nodes from the list
		}
		if _, err := d.decodePeer(n); err != nil {
			d.g.strangers.Add(1)
			return fmt.Errorf("node %q on the list: %w", rules.Tidy(n.Name, NameMax), err)
		}
	}
	return nil
}

func (d delegate) NotifyJoin(n *memberlist.Node)   { d.handleEvent(n, true) }
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.handleEvent(n, true) }
func (d delegate) NotifyLeave(n *memberlist.Node)  { d.handleEvent(n, false) }

func (d delegate) handleEvent(n *memberlist.Node, alive bool) {
	p, err := d.decodePeer(n)
	if err != nil || p.ID == d.g.cfg.Self.ID {
		return
	}
	d.g.setListed(p.ID, alive)
	d.g.updatePeer(p, alive)
}

// NotifyConflict is called when one node ID is alive at two addresses.
func (d delegate) NotifyConflict(have, other *memberlist.Node) {
	d.g.recordConflict(Conflict{ID: rules.Tidy(have.Name, NameMax), Have: nodeAddr(have), Other: nodeAddr(other), Seen: time.Now()})
}

func (delegate) AckPayload() []byte { return nil }

// NotifyPingComplete is called only for answers by UDP. If it is never called for a live node, UDP is blocked.
func (d delegate) NotifyPingComplete(n *memberlist.Node, _ time.Duration, _ []byte) {
	d.g.recordPing(n.Name)
}

func (d delegate) decodePeer(n *memberlist.Node) (Peer, error) {
	return decodeMeta(d.g.cfg.Cluster, n.Name, nodeAddr(n), n.Meta)
}

func nodeAddr(n *memberlist.Node) netip.AddrPort {
	a, _ := netip.AddrFromSlice(n.Addr) // an invalid address gives the zero Addr, which decodeMeta refuses
	return netip.AddrPortFrom(a.Unmap(), n.Port)
}
