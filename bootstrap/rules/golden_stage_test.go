package rules_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// disk is a node's persistent state.
type disk struct {
	state rules.State
	data  rules.Data
}

// actor is a node in a script. Its letter identifies its machine, regardless of case.
type actor struct {
	disk
	own  rules.Own
	last *rules.PeerStatus // before its current one
}

type stage struct {
	t       *testing.T
	list    []rules.ListEntry // what members attest; the founders as voters if nil
	nodes   map[byte]*actor
	backups map[string]disk
	boots   int
}

func (s *stage) node(word string) *actor {
	n := s.nodes[word[0]]
	if n == nil || len(word) != 1 {
		s.t.Fatalf("no node %q", word)
	}
	return n
}

// event executes one script line and returns its output.
func (s *stage) event(w []string) []string {
	if w[0] == "nodes" {
		var letters, options []string
		for _, x := range w[1:] {
			if len(x) == 1 {
				letters = append(letters, x)
			} else {
				options = append(options, x)
			}
		}
		for _, l := range letters {
			s.nodes[l[0]] = &actor{disk: disk{state: rules.State{ID: nodeID(l[0])}}, own: rules.Own{
				Cluster: "acme", Name: l, Version: "1", Advertise: founder(nodeID(l[0]), hostOf(l[0]))}}
			s.configure(s.nodes[l[0]], options)
			s.begin(s.nodes[l[0]])
		}
		return nil
	}
	if w[0] == "list" {
		s.listed(w[1:])
		return nil
	}
	n := s.node(w[0])
	switch rest := strings.Join(w[2:], " "); strings.TrimSuffix(w[1], ",") {
	case "sees":
		return s.round(n, w[2:])
	case "begins":
		s.begin(n)
	case "keeps":
		s.backups[rest] = n.disk
	case "is": // trusted: somebody set the counter to what the others know
		n.state.Starts = n.state.ReportedStarts
	case "gives": // back N
		n.disk = s.backups[w[3]]
	case "goes": // on as x
		x := w[4][0]
		own := n.own
		own.Advertise = founder(n.state.ID, hostOf(x))
		s.nodes[x] = &actor{disk: n.disk, own: own}
		s.begin(s.nodes[x])
	case "was": // single: a member that was never on a roster
		n.state.Started = true
		n.state.Member = true
		n.data = rules.DataPresent
	case "leaves":
		n.state.Left = true
	case "joins":
		n.state.Left = false
	case "loses": // its disk
		heir := upper(w[0][0])
		own := n.own
		own.Name, own.Advertise = string(heir), founder(nodeID(heir), hostOf(heir))
		s.nodes[heir] = &actor{disk: disk{state: rules.State{ID: nodeID(heir)}}, own: own}
		s.begin(s.nodes[heir])
		delete(s.nodes, w[0][0])
	case "configured":
		s.configure(n, w[2:])
		s.begin(n)
	default:
		s.t.Fatalf("what is %q?", strings.Join(w, " "))
	}
	return nil
}

func (s *stage) configure(n *actor, options []string) {
	for _, o := range options {
		switch k, v, _ := strings.Cut(o, "="); k {
		case "voters":
			n.own.Voters, _ = strconv.Atoi(v)
		case "join":
			n.own.Join = nil
			for m := range strings.SplitSeq(v, ",") {
				n.own.Join = append(n.own.Join, hostOf(m[0])+":4780")
			}
		default:
			s.t.Fatalf("what is %q?", o)
		}
	}
}

func (s *stage) begin(n *actor) {
	s.boots++
	n.state = rules.Begin(n.state, fmt.Sprint("boot", s.boots), n.data)
	n.last = nil
}

// round runs one probe round and the resulting decision.
func (s *stage) round(n *actor, w []string) []string {
	v := rules.View{Own: n.own, Data: n.data}
	for _, a := range n.own.Join {
		v.Seeds = append(v.Seeds, rules.Seed{Addr: addr(a)})
	}
	dies := ""
	for clause := range strings.SplitSeq(strings.Join(w, " "), ",") {
		c := strings.Fields(clause)
		switch {
		case len(c) == 0:
		case c[0] == "dies":
			dies = strings.Join(c[1:], " ")
		case c[0] == "removed": // its member was told so
			v.Removed = true
		case c[0] == "refused": // its start failed before anything was written
			v.Refused = true
		case c[0] == "ready":
			v.Ready = true
			v.EtcdCluster = 1
			v.EtcdMember = 2
		case c[0] == "seed": // x by y
			s.seed(&v, c[1][0], s.node(c[3]))
		case len(c) == 2 && c[1] == "silent":
			v.Nodes = append(v.Nodes, rules.Observation{ID: nodeID(c[0][0]), Addr: founder("", hostOf(c[0][0])).RPC, Silent: true})
		case c[0] == "old" || c[0] == "late" || c[0] == "just":
			for _, x := range c[1:] {
				s.answer(&v, x, c[0])
			}
		default:
			for _, x := range c {
				s.answer(&v, x, "")
			}
		}
	}
	if dies == "before saving" {
		p := rules.Decide(rules.Learn(n.state, v.Nodes), v)
		return []string{planText(p), "it dies, nothing is saved"}
	}
	return s.decide(n, v, dies)
}

// answer adds a node's answer to a view. "old" selects the one before its last change, and "late" the current one from
// an earlier round.
func (s *stage) answer(v *rules.View, word, how string) {
	o := s.node(word)
	a := rules.NewPeerStatus(o.state, o.own)
	if o.state.Member {
		a.RunningID = 1
		a.Leader = 1
		a.List = s.list
		if s.list == nil && o.state.Pledge != nil {
			for i, f := range o.state.Pledge.Founders {
				a.List = append(a.List, rules.ListEntry{ID: rules.RaftID(100 + i), Node: f.ID, URL: f.PeerURL, UpToDate: true})
			}
		}
	}
	a = s.roundTrip(a)
	observation := rules.Observation{ID: o.state.ID, Addr: o.own.Advertise.RPC, Status: &a, Fresh: true, Stable: how != "just"}
	if how == "old" && o.last != nil {
		observation.Status = o.last
	}
	observation.Fresh = how != "old" && how != "late"
	if observation.Fresh {
		s.seed(v, word[0], o)
	}
	v.Nodes = append(v.Nodes, observation)
}

// roundTrip encodes and decodes an answer.
func (s *stage) roundTrip(a rules.PeerStatus) rules.PeerStatus {
	b, err := json.Marshal(a)
	if err != nil {
		s.t.Fatal(err)
	}
	got, err := rules.ParsePeerStatus(b)
	if err != nil {
		s.t.Fatal(err)
	}
	return got
}

func (s *stage) seed(v *rules.View, machine byte, by *actor) {
	for i := range v.Seeds {
		if v.Seeds[i].Addr == addr(hostOf(machine)+":4780") {
			v.Seeds[i].Responder = by.state.ID
		}
	}
}

func (s *stage) decide(n *actor, v rules.View, dies string) []string {
	old := rules.NewPeerStatus(n.state, n.own)
	n.state = rules.Learn(n.state, v.Nodes)
	p := rules.Decide(n.state, v)
	out := []string{planText(p)}
	for _, r := range p.Problems() {
		if r.Code == "voters-even" { // true of every step with two voters
			continue
		}
		out = append(out, "  "+r.Code+": "+readable(r.What))
	}
	after := rules.Apply(n.state, p)
	if text := stateText(after); text != stateText(n.state) {
		out = append(out, "saved: "+text)
		n.last = &old
	}
	n.state = after
	if dies != "" {
		out = append(out, "it dies "+dies)
	}
	switch {
	case dies == "before acting":
	case p.Kind == rules.Start && dies == "in the start":
		n.data = rules.DataEmpty
	case p.Kind == rules.Start:
		n.data = rules.DataPresent
	case p.Kind == rules.Enter && dies == "in the start":
	case p.Kind == rules.Enter:
		n.data = rules.DataPresent
	case p.Kind == rules.Release, p.Kind == rules.Expel:
		n.data = rules.DataNone
	}
	return out
}

// listed sets the member list: a voter is a letter, a learner a letter and its raft
// ID, as in d5.
func (s *stage) listed(words []string) {
	s.list = nil
	for i, w := range words {
		e := rules.ListEntry{ID: rules.RaftID(100 + i), Node: nodeID(w[0]), URL: founder("", hostOf(w[0])).PeerURL, UpToDate: true}
		if id, err := strconv.Atoi(w[1:]); err == nil {
			e.ID, e.Learner = rules.RaftID(id), true
		}
		s.list = append(s.list, e)
	}
}

func planText(p rules.Plan) string {
	t := string(p.Kind)
	if p.Roster != nil && (p.Kind == rules.Pledge || p.Kind == rules.Start || p.Kind == rules.Abort || p.Kind == rules.Release) {
		t += " " + rosterText(p.Roster)
	}
	if p.Kind == rules.Enter {
		t += fmt.Sprint(" as ", uint64(p.ID))
	}
	return t
}

func stateText(s rules.State) string {
	a := rules.NewPeerStatus(s, rules.Own{})
	return answerText(&a)
}

// readable abbreviates node IDs to their letters.
func readable(text string) string {
	for _, l := range slices.Sorted(maps.Keys(letters())) {
		text = strings.ReplaceAll(text, nodeID(l), string(l))
	}
	return text
}

func letters() map[byte]bool {
	m := map[byte]bool{}
	for _, l := range []byte("abcdefABCDEF") {
		m[l] = true
	}
	return m
}
