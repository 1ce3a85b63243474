package rules

import (
	"net/netip"
	"testing"
	"time"
)

// orphanView has a join list of three machines. The answers come from the first of them, then from others.
func orphanView(listed int, statuses ...PeerStatus) View {
	v := View{Own: Own{Voters: 3}}
	for i := range 3 + len(statuses) {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), 4780)
		if i < 3 {
			v.Seeds = append(v.Seeds, Seed{Addr: at})
		}
		if len(statuses) > 0 && (i < listed || i >= 3) {
			a := statuses[0]
			a.ID = at.String()
			a.Advertise = Founder{ID: at.String(), Gossip: at}
			statuses = statuses[1:]
			v.Nodes = append(v.Nodes, Observation{ID: a.ID, Fresh: true, Status: &a})
			if i < 3 {
				v.Seeds[i].Responder = a.ID
			}
		}
	}
	return v
}

// A node without data follows a cluster that was recreated, but not while its own may only be restarting.
func TestOrphanJoinsRecreatedCluster(t *testing.T) {
	old, recreated := Hash{1}, Hash{2}
	hasLeader, unled := PeerStatus{Member: recreated, Leader: 1}, PeerStatus{Member: recreated}
	for name, tt := range map[string]struct {
		view    View
		unled   time.Duration
		left    bool
		follows bool
	}{
		"on the join list":          {orphanView(2, hasLeader, hasLeader), 10 * time.Second, false, true},
		"its own has an election":   {orphanView(2, hasLeader, hasLeader), 3 * time.Second, false, false},
		"its own has a leader":      {orphanView(2, hasLeader, hasLeader), 0, false, false},
		"elsewhere, soon":           {orphanView(1, hasLeader, hasLeader), 30 * time.Second, false, false},
		"elsewhere, later":          {orphanView(1, hasLeader, hasLeader), time.Minute, false, true},
		"the new one has no leader": {orphanView(2, unled, unled), time.Hour, false, false},
		"two new ones":              {orphanView(2, hasLeader, hasLeader, PeerStatus{Member: Hash{3}}), time.Hour, false, false},
		"it has left":               {orphanView(2, hasLeader, hasLeader), time.Hour, true, false},
	} {
		tt.view.Unled = tt.unled
		s := State{ID: "served", TargetCluster: old, Left: tt.left}
		p := Decide(s, tt.view)
		if follows := Apply(s, p).TargetCluster == recreated; follows != tt.follows || follows != p.Overtaken {
			t.Errorf("%s: %s to %v for %v", name, p.Kind, p.TargetCluster, p.Waiting)
		}
	}
}

// A proxy node's evidence does not keep the machines of the join list from forming a cluster.
func TestProxyNodeProofIsIgnored(t *testing.T) {
	remembers := PeerStatus{TargetCluster: Hash{1}, Proof: &ClusterProof{Roster: Hash{1}}}
	copies := remembers
	copies.Started = true
	open := orphanView(0, remembers)
	open.Join = []string{OpenList}
	for name, tt := range map[string]struct {
		view   View
		counts bool
	}{
		"a served machine":      {orphanView(0, remembers), false},
		"a machine of the list": {orphanView(1, remembers), true},
		"a machine with data":   {orphanView(0, copies), true},
		"an open list":          {open, true},
	} {
		if p := Decide(State{ID: "new"}, tt.view); (p.Proof != nil) != tt.counts {
			t.Errorf("%s: the evidence is %v", name, p.Proof)
		}
	}
}

// An overdue admission gets another message than "it takes seconds".
func TestOverdue(t *testing.T) {
	for want, tt := range map[string]struct {
		list    []ListEntry
		overdue bool
	}{
		"applies":      {nil, false},
		"applies-long": {nil, true},
		"copy-silent":  {[]ListEntry{{Node: "d", Learner: true, Silent: 7}}, true},
	} {
		v := orphanView(1, PeerStatus{Member: Hash{1}, RunningID: 1, Leader: 1, List: tt.list})
		v.Overdue = tt.overdue
		if p := Decide(State{ID: "served", TargetCluster: Hash{1}}, v); p.Waiting[0].Code != want {
			t.Errorf("it waits for %v, want %s", p.Waiting, want)
		}
	}
}
