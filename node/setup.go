package node

// A setup holds the values that a renewal (see renew) may replace while other goroutines read them.
// A setup never changes once it is published.
type setup struct {
	cfg      Config        // Node.cfg, with what paired.json adds
	paired   bool          // cfg comes from paired.json
	file     paired        // the content of paired.json; zero unless the node is paired
	id       string        // the node ID
	cluster  *cluster      // nil for a single node, and early in Start
	replaced chan struct{} // closed when the next setup is published
}

func (n *Node) setup() *setup {
	if s := n.now.Load(); s != nil {
		return s
	}
	return &setup{cfg: n.cfg}
}

// publish replaces the setup by a changed copy. The caller must hold Node.turn.
func (n *Node) publish(change func(*setup)) {
	next := *n.setup()
	change(&next)
	next.replaced = make(chan struct{})
	if old := n.now.Swap(&next); old != nil {
		close(old.replaced)
	}
}

// config returns the configuration in force. Read Join, Discover, Cluster, Secret, AlsoTrust,
// StartAlone, Voters, Timing and the ports here and not in n.cfg, since pairing changes them.
func (n *Node) config() *Config { return &n.setup().cfg }

// id returns the node ID. It changes when the node gives up its data to join another cluster.
func (n *Node) id() string { return n.setup().id }

// cluster returns nil for a single node. Outside the state loop a renewal may change the result at any
// time, so call it once and keep the result. The methods of a stopped cluster's parts can still be
// called, and return their last state.
func (n *Node) cluster() *cluster { return n.setup().cluster }
