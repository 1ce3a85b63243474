package gossip

import "testing"

// Among nodes without data that see each other and no member, only one sends beacons.
func TestOneProxyNodeSendsBeacons(t *testing.T) {
	for name, tt := range map[string]struct {
		phase string
		other Peer
		want  bool
	}{
		"alone":           {"joining", Peer{ID: "a", Member: "1"}, true},
		"sees a member":   {"served", Peer{ID: "c", Member: "1", Alive: true}, false},
		"has the low ID":  {"served", Peer{ID: "c", Phase: "served", Alive: true}, true},
		"has the high ID": {"served", Peer{ID: "a", Phase: "served", Alive: true}, false},
		"has left":        {"left", Peer{}, false},
		"is new":          {"waiting", Peer{}, false},
	} {
		g := &Gossip{self: Peer{ID: "b", Phase: tt.phase}, peers: map[string]Peer{tt.other.ID: tt.other}}
		if got := g.lostMembers(); got != tt.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// A goodbye holds for one run of a node.
func TestProxyNodeGoodbye(t *testing.T) {
	g, p := &Gossip{peers: map[string]Peer{}}, Peer{ID: "e", Boot: "1"}
	g.updatePeer(p, true)
	for _, message := range []string{"", goodbye, goodbye + "e", goodbye + "e 0", goodbye + "f 1", "e 1"} {
		(delegate{g}).NotifyMsg([]byte(message))
		if g.peers["e"].Goodbye || len(g.peers) != 1 {
			t.Fatalf("%q counts", message)
		}
	}
	delegate{g}.NotifyMsg([]byte(goodbye + "e 1"))
	g.updatePeer(p, false)
	if !g.peers["e"].Goodbye {
		t.Error("the goodbye is forgotten when the node ends")
	}
	g.updatePeer(p, true)
	if g.peers["e"].Goodbye {
		t.Error("the goodbye outlasts the node's return")
	}
}
