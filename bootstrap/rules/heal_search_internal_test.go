package rules

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
)

// A machine's data is modelled as a set of faults. 0 is correct data, and each flipped bit adds a fault that snapshots
// propagate.
type machine struct {
	data            uint8
	witness         bool
	runs            bool
	listed, learner bool
	member          bool // it has data
	differs, asks   bool
	healed          bool
	full            bool // no disk space for a replica
}

type site struct {
	n, want  int
	machines [6]machine
	leader   int
	flips    int
	copies   int
	fills    int
}

var searchNow = time.Unix(1_800_000_000, 0)

func (w site) list() (l []ListEntry) {
	for i, b := range w.machines[:w.n] {
		if b.listed {
			l = append(l, ListEntry{ID: RaftID(i + 1), Node: healID(i), URL: healView(i).Advertise.PeerURL, Learner: b.learner, UpToDate: b.runs})
		}
	}
	return l
}

func (w site) count(is func(machine) bool) (n int) {
	for _, b := range w.machines[:w.n] {
		if is(b) {
			n++
		}
	}
	return n
}

func votes(b machine) bool { return b.listed && !b.learner }

// spareVoters returns how many more voters may fail.
func (w site) spareVoters() int {
	return w.count(func(b machine) bool { return b.runs && votes(b) }) - Quorum(w.count(votes))
}

func (w site) led() bool {
	b := w.machines[w.leader]
	return b.runs && votes(b) && w.count(func(b machine) bool { return b.runs && votes(b) }) >= Quorum(w.count(votes))
}

func (w site) state(i int) State {
	s, b := healState(i), w.machines[i]
	s.Started = b.member
	s.Member = b.member
	s.Differs = b.differs
	if b.healed {
		s.Healed = &Healing{At: searchNow.Unix() - 60}
	}
	return s
}

// view returns node i's view of a round in which every running member has computed its checksum.
func (w site) view(i int) View {
	check := func(b machine) *Check { return &Check{ID: 1, Sum: 1 + uint64(b.data), Witness: b.witness} }
	log := func(j int) *History { return &History{Cluster: 9, Member: RaftID(j + 1)} }
	v := healView(i)
	v.Voters = w.want
	v.Now = searchNow
	v.Running = w.machines[i].runs
	v.Log = log(i)
	v.Check = check(w.machines[i])
	for j, b := range w.machines[:w.n] {
		own := healView(j).Own
		own.Voters = w.want
		a := NewPeerStatus(w.state(j), own)
		a.History = log(j)
		a.Heals = b.asks
		a.NoSpace = b.full
		if b.differs {
			a.Corruption = CorruptionMismatch
		}
		if b.runs {
			a.RunningID = RaftID(j + 1)
			a.List = w.list()
			a.Check = check(b)
		}
		if b.runs && w.led() {
			a.Leader = RaftID(w.leader + 1)
		}
		if j != i {
			v.Nodes = append(v.Nodes, freshAnswers(&a)...)
		}
	}
	return v
}

// viewBeforeFaults is like view, for a comparison at a revision before all flipped values and all copies.
func (w site) viewBeforeFaults(i int) View {
	for j := range w.machines {
		w.machines[j].data = 0
	}
	v := w.view(i)
	v.Check.Applied.Copied = v.Check.Revision + 1
	return v
}

// next calls visit with each successor of w. It returns the violated invariant, or "".
func (w site) next(visit func(site)) string {
	with := func(i int, change func(*site, *machine)) {
		next := w
		change(&next, &next.machines[i])
		visit(next)
	}
	for i, b := range w.machines[:w.n] {
		if b.member && w.flips < 2 {
			with(i, func(w *site, b *machine) { w.flips++; b.data |= uint8(w.flips) })
		}
		if b.runs && votes(b) {
			with(i, func(w *site, _ *machine) { w.leader = i })
		}
		if b.listed && !b.full && !b.differs && w.led() && i != w.leader && (!b.member || w.copies < 2) {
			with(i, func(w *site, b *machine) {
				if b.member {
					w.copies++
				}
				b.data = w.machines[w.leader].data
				b.witness = false
				b.member = true
				b.runs = true
			})
		}
		if !b.member && (b.full || w.fills == 0) {
			with(i, func(w *site, b *machine) { w.fills = 1; b.full = !b.full })
		}
		if !b.member {
			continue
		}
		v := w.view(i)
		if b.runs && w.led() {
			found := Compare(w.state(i), v, w.list())
			if found.Agree && w.count(func(o machine) bool { return o.runs && o.data != b.data }) > 0 {
				return "members that differ are said to agree"
			}
			if found.Differ != nil && !found.Alarm && found.Odd == nil {
				return "members differ, and nothing happens"
			}
			if !b.witness && Compare(w.state(i), w.viewBeforeFaults(i), w.list()).Confirms {
				return "a replica becomes a witness for values that were not compared"
			}
			if found.Confirms {
				with(i, func(w *site, _ *machine) {
					for j := range w.machines[:w.n] {
						w.machines[j].witness = w.machines[j].runs
					}
				})
			}
			v.Odd = slices.Contains(found.Odd, RaftID(i+1))
		}
		p := Decide(w.state(i), v)
		switch {
		case p.Corruption != "" && b.data == 0:
			return "correct data is reported as corrupt"
		case p.Kind == Expel && b.listed:
			return "data is set aside before its member is removed"
		case p.Kind == Expel && b.healed:
			return "a machine heals twice in a day"
		case p.Kind == Expel && p.Retention != RetainHealed:
			return "the data of a healing is not kept as such"
		case p.Kind == Expel:
			with(i, func(_ *site, b *machine) { *b = machine{healed: p.Healed != nil} })
		case p.Kind == Blocked:
			with(i, func(w *site, b *machine) {
				b.runs = false
				b.asks = p.Heals
				b.differs = Apply(w.state(i), p).Differs
			})
		}
	}
	if !w.led() {
		return ""
	}
	step, _ := Govern(w.state(w.leader), w.view(w.leader), Leading{List: w.list(), Voters: w.want})
	i := slices.IndexFunc([]int{0, 1, 2, 3, 4, 5}, func(i int) bool { return healID(i) == step.Node })
	switch step.Kind {
	case StepAdmit:
		if w.machines[i].full {
			return "a node without disk space is admitted"
		}
		with(i, func(_ *site, b *machine) { b.listed, b.learner = true, true })
	case StepPromote:
		with(i, func(_ *site, b *machine) { b.learner = false })
	case StepRemove:
		if step.Why == "heals" && !w.machines[i].learner &&
			w.count(func(b machine) bool { return (b.asks && !b.listed) || (!b.member && b.listed) })+w.want-w.count(votes) > 0 {
			return "two voters heal at once"
		}
		if step.Why == "no-room" && w.machines[i].member {
			return "a member with data is removed for lack of disk space"
		}
		if step.Why == "heals" || step.Why == "no-room" {
			after := w
			after.machines[i].listed = false
			after.machines[i].learner = false
			if after.spareVoters() < w.spareVoters() { // the node may never have the space to rejoin
				return "the cluster survives fewer failures after a removal"
			}
			visit(after)
		}
	}
	return ""
}

// TestSearchHealing explores every order of bit flips, snapshot transfers, leader changes, comparisons and healing
// steps, with the real Compare, Decide, Apply and Govern.
func TestSearchHealing(t *testing.T) {
	for _, shape := range []struct {
		voters, copies int
		heals          bool
	}{{1, 1, false}, {2, 0, false}, {2, 1, true}, {3, 0, true}, {3, 1, true}, {5, 0, true}} {
		t.Run(fmt.Sprintf("%d voters and %d copies", shape.voters, shape.copies), func(t *testing.T) {
			first := site{n: shape.voters + shape.copies, want: shape.voters}
			for i := range first.n {
				first.machines[i] = machine{witness: true, runs: true, listed: true, learner: i >= shape.voters, member: true}
			}
			if first.n > 3 {
				testenv.Long(t)
			}
			if first.n > 4 || (first.n > 3 && !testenv.All()) { // snapshots only for healing
				first.copies = 2
			}
			if first.n > 4 { // no full disks
				first.fills = 1
			}
			seen := map[site]bool{first: true}
			todo := []site{first}
			recovered := false
			for ; len(todo) > 0; todo = todo[1:] {
				w := todo[0]
				// A fault that was replicated to all members is undetectable.
				if w.count(func(b machine) bool { return b.data != 0 && b.witness }) > w.flips {
					continue
				}
				recovered = recovered || (w.count(func(b machine) bool { return b.healed }) > 0 && w.count(votes) == w.want &&
					w.count(func(b machine) bool { return b.runs && b.data == 0 }) == w.n)
				broken := w.next(func(next site) {
					if !seen[next] {
						seen[next], todo = true, append(todo, next)
					}
				})
				if broken != "" {
					t.Fatalf("%s: %+v", broken, w)
				}
			}
			t.Log(len(seen), "states")
			if recovered != shape.heals {
				t.Errorf("fully recovered after healing: %t", recovered)
			}
		})
	}
}

// Each condition prevents a member with corrupt files from healing, and its problem reports that.
func TestHealingObstacles(t *testing.T) {
	lately := searchNow.Add(-23 * time.Hour).Unix()
	for name, change := range map[string]func(*State, *View){
		"":                  func(*State, *View) {},
		"switched off":      func(_ *State, v *View) { v.Manual = true },
		"it still runs":     func(_ *State, v *View) { v.Running = true },
		"no majority":       func(_ *State, v *View) { v.Nodes = v.Nodes[:1] },
		"no leader":         func(_ *State, v *View) { v.Nodes[0].Status.Leader = 0 },
		"no history":        func(_ *State, v *View) { v.Nodes[0].Status.History = nil },
		"another version":   func(_ *State, v *View) { v.Nodes[1].Status.Version = "2" },
		"another cluster":   func(_ *State, v *View) { v.Nodes[0].Status.History.Cluster = 10 },
		"a longer log":      func(_ *State, v *View) { v.Log.Committed, v.Log.End = 1, 1 },
		"healed lately":     func(s *State, _ *View) { s.Healed = &Healing{At: lately} },
		"the others recall": func(s *State, v *View) { v.Nodes[1].Status.Known = []Counter{{ID: s.ID, Healed: lately}} },
		"a copy may run":    func(s *State, _ *View) { s.ReportedStarts = s.Starts + 1 },
		"id-twice": func(s *State, v *View) {
			v.Alone, v.Nodes = true, append(v.Nodes, freshAnswers(&PeerStatus{ID: s.ID, Boot: "other"})...)
		},
	} {
		w := site{n: 3, want: 3}
		for i := range 3 {
			w.machines[i] = machine{runs: i < 2, listed: true, member: true}
		}
		s, v := w.state(2), w.view(2)
		v.FileCorruption = "a page is unreadable"
		change(&s, &v)
		if p := Decide(s, v); p.Kind != Blocked || p.Heals != (name == "") || (p.Waiting[0].Code == "healing") != (p.Heals || v.Running) {
			t.Errorf("%s: %+v", name, p)
		}
	}
}

// A disk that was rolled back has forgotten under which raft IDs it voted, and when it healed.
func TestOldDiskHeals(t *testing.T) {
	w := site{n: 3, want: 3}
	w.machines[0], w.machines[1] = machine{runs: true, listed: true, member: true}, machine{runs: true, listed: true, member: true}
	w.machines[2].member = true
	s, v := w.state(2), w.view(2)
	later := KnownNode{ID: s.ID, Starts: s.Starts + 3, Boots: []string{"later"}}
	v.Alone, v.Nodes[0].Status.Known = true, []Counter{{ID: later.ID, Starts: later.Starts, Boots: later.Boots}}
	healed := Apply(s, Decide(s, v))
	if healed.Member || healed.Healed == nil || healed.Starts <= later.Starts || healed.RaftID < s.RaftID+3<<44 {
		t.Fatalf("%+v", healed)
	}
	status := NewPeerStatus(healed, v.Own)
	other := Learn(State{ID: healID(0), Peers: []KnownNode{later}}, freshAnswers(&status))
	old := NewPeerStatus(s, v.Own)
	if known := NewPeerStatus(Learn(other, freshAnswers(&old)), v.Own).Known; known[0].Healed != searchNow.Unix() {
		t.Errorf("the others forget the healing: %+v", known)
	}
}
