package diagnosis

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/version"
)

// A Phase is a node.Phase.
type Phase string

// The phases, as package node documents them.
const (
	Starting Phase = "starting"
	Waiting  Phase = "waiting"
	Forming  Phase = "forming"
	Running  Phase = "running"
	Blocked  Phase = "blocked"
	Stopped  Phase = "stopped"
)

// Status has the fields of node.Status that are derived, and not merely copied from the facts.
type Status struct {
	ID       string
	Phase    Phase
	Quorum   bool
	Leader   string
	ServedBy string
	Members  []Member
	Problems []problem.Problem
	Others   []Machine
}

// Member has the fields of node.MemberStatus, which documents them.
type Member struct {
	ID         string
	Name       string
	Role       string
	Leader     bool
	Self       bool
	PeerURL    string
	State      string
	SafeToStop bool
	Needed     string
	Unchecked  string
	Lacks      string
	Quorate    string
	Gossip     string
	Since      *time.Time
	RPC        string
	Address    string
	Phase      string
	Version    string
	Silent     bool
	Shows      string
	AlsoTrusts string
}

// HasSuspectMember reports whether a member is unreachable although gossip still shows it alive. Either source
// may be out of date.
func (s *Status) HasSuspectMember() bool {
	return slices.ContainsFunc(s.Members, func(m Member) bool { return m.Silent && m.Gossip == "alive" })
}

// nameOf returns the display name of the node with that ID.
func (s *Status) nameOf(id string) string {
	for _, m := range s.Members {
		if m.ID == id {
			return DisplayName(m)
		}
	}
	return id
}

// hasQuorum needs a confirmed majority. A known leader is not enough, since it may have become unreachable. But a
// node that knows no leader need not wait until its quorum check fails.
func (f Facts) hasQuorum() bool {
	switch {
	case f.Phase == Stopped || f.Majority.Lost != nil:
		return false
	case f.Running:
		return f.Member.Leader != 0 || f.Proxy.Upstream.IsValid()
	}
	return f.Phase == Running && f.Driver != nil && f.Driver.Leader != 0 // as the leader's node reports it
}

// Status computes the status. It is a pure function of the facts.
func (f Facts) Status() Status {
	s := Status{ID: f.ID, Phase: f.Phase, Members: f.Members(), Problems: f.refineAdvice(diagnose(f))}
	s.Others = f.otherMachines(s.Members)
	f.fillMemberStates(s)
	f.fillSecrets(s.Members)
	if f.Proxy.Upstream.IsValid() {
		s.ServedBy = f.nameAt(f.Proxy.Upstream)
	}
	s.Quorum = f.hasQuorum()
	for _, m := range s.Members {
		if s.Quorum && m.Leader {
			s.Leader = m.ID
			break
		}
	}
	return s
}

// DisplayName returns the member's name, or else its ID.
func DisplayName(m Member) string {
	if m.Name != "" {
		return m.Name
	}
	return m.ID
}

// Members returns etcd's member list, with what gossip and the cluster RPC know of each member,
// and then the other nodes that are known.
func (f Facts) Members() []Member {
	self, name := f.ID, f.Name
	out := []Member{}
	leader := f.Member.Leader
	if !f.Running && f.Driver != nil { // no member runs here: show the list from the leader's node
		for _, e := range f.Driver.List {
			f.List = append(f.List, embed.MemberInfo{ID: uint64(e.ID), Name: e.Node, PeerURLs: []string{e.URL}, Learner: e.Learner})
		}
	}
	proxiesWithoutLeader := leader == 0 && f.Proxy.Upstream.IsValid()
	if f.Driver != nil && (!f.Running || proxiesWithoutLeader) {
		leader = uint64(f.Driver.Leader)
	}
	for _, m := range f.List {
		s := Member{ID: m.Name, Role: "voter", Leader: m.ID == leader && leader != 0, Self: m.Name == self}
		if m.Learner {
			s.Role = "learner"
		}
		if len(m.PeerURLs) > 0 {
			s.PeerURL = m.PeerURLs[0]
		}
		out = append(out, s)
	}
	if f.Driver == nil {
		for i := range out {
			if out[i].Self {
				out[i].Name = name
				out[i].Quorate = version.Quorate
			}
		}
		return out
	}
	if !slices.ContainsFunc(out, func(m Member) bool { return m.ID == self }) {
		out = append(out, Member{ID: self, Self: true})
	}
	for _, n := range f.Driver.Nodes {
		at := slices.IndexFunc(out, func(m Member) bool { return m.ID == n.ID })
		unreachable := !n.Gossip && !n.Responds
		if at < 0 && len(f.Driver.List) > 0 && unreachable {
			continue // a former member or applicant that no longer responds
		}
		if at < 0 {
			out = append(out, Member{ID: n.ID, PeerURL: n.Founder.PeerURL})
			at = len(out) - 1
		}
		out[at].fillFrom(n)
	}
	for i := range out {
		if out[i].Self {
			out[i].Name = name
			out[i].Phase = f.Driver.Phase
			out[i].Version = BuildVersion()
			out[i].Quorate = version.Quorate
			out[i].Address = f.Own.String()
		}
		if f.Client { // a client takes no part in gossip
			out[i].Gossip = ""
			if out[i].Self {
				out[i].Address = ""
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Member) int {
		if (a.Role == "") != (b.Role == "") { // members first
			return strings.Compare(b.Role, a.Role)
		}
		return strings.Compare(a.Name+a.ID, b.Name+b.ID)
	})
	return out
}

// gossipLag is how long gossip may take to notice that a node is gone. If a node does not respond
// to the cluster RPC for longer, and gossip still shows it alive, its port is blocked.
const gossipLag = 15 * time.Second

// fillFrom fills in what gossip and the cluster RPC know of the node.
func (m *Member) fillFrom(n bootstrap.NodeStatus) {
	m.Name = n.Name
	m.Phase = n.Phase
	m.Version = n.Version
	m.Quorate = n.Quorate
	if n.Founder.Gossip.IsValid() {
		m.Address = n.Founder.Gossip.String()
	}
	switch {
	case n.Gossip:
		m.Gossip = "alive"
	case n.GossipSince.IsZero():
		m.Gossip = "never"
	default:
		m.Gossip = "dead"
	}
	if !n.GossipSince.IsZero() {
		since := n.GossipSince
		m.Since = &since
	}
	m.Silent = !n.Responds && n.RPCFault == rules.FaultSilent && (!n.Gossip || n.RPCFor < gossipLag)
	if n.Unprobed { // a proxy node polls few nodes, and knows of the others only by gossip
		m.Silent = m.Gossip == "dead"
	}
	switch {
	case n.Unprobed && n.Gossip:
	case n.Responds:
		m.RPC = "ok"
	case n.RPCText != "":
		m.RPC = n.RPCText
	default:
		m.RPC = "no response"
	}
}
