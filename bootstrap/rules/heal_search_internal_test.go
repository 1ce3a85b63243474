package rules

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
)

// A machine is one machine of the search. Its data is a set of faults: 0 is the right data, and each flipped bit
// adds one that a copy inherits.
type machine struct {
	data            uint8
	witness         bool
	runs            bool
	listed, learner bool
	member          bool // it has data
	differs, asks   bool
	healed          bool
	full            bool // a copy does not fit on its disk
}

type site struct {
	n, want int
	boxes   [6]machine
	leader  int
	flips   int
	copies  int
	fills   int
}

var searchNow = time.Unix(1_800_000_000, 0)

func (w site) list() (l []ListEntry) {
	for i, b := range w.boxes[:w.n] {
		if b.listed {
			l = append(l, ListEntry{ID: RaftID(i + 1), Node: healID(i), URL: healView(i).Advertise.PeerURL, Learner: b.learner, Near: b.runs})
		}
	}
	return l
}

func (w site) count(is func(machine) bool) (n int) {
	for _, b := range w.boxes[:w.n] {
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
	b := w.boxes[w.leader]
	return b.runs && votes(b) && w.count(func(b machine) bool { return b.runs && votes(b) }) >= Quorum(w.count(votes))
}

func (w site) state(i int) State {
	s, b := healState(i), w.boxes[i]
	s.Started = b.member
	s.Member = b.member
	s.Differs = b.differs
	if b.healed {
		s.Healed = &Healing{At: searchNow.Unix() - 60}
	}
	return s
}

// view returns what the node i hears in a round, in which each member that runs has computed its sum.
func (w site) view(i int) View {
	check := func(b machine) *Check { return &Check{ID: 1, Sum: 1 + uint64(b.data), Witness: b.witness} }
	log := func(j int) *History { return &History{Cluster: 9, Member: RaftID(j + 1)} }
	v := healView(i)
	v.Voters = w.want
	v.Now = searchNow
	v.Runs = w.boxes[i].runs
	v.Log = log(i)
	v.Check = check(w.boxes[i])
	for j, b := range w.boxes[:w.n] {
		own := healView(j).Own
		own.Voters = w.want
		a := Attest(w.state(j), own)
		a.Changes = true
		a.History = log(j)
		a.Heals = b.asks
		a.NoRoom = b.full
		if b.differs {
			a.Damage = DamageDiffers
		}
		if b.runs {
			a.Runs = RaftID(j + 1)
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
	for j := range w.boxes {
		w.boxes[j].data = 0
	}
	v := w.view(i)
	v.Check.Standing.Copied = v.Check.Revision + 1
	return v
}

// next calls visit with each site that one event leads to. It returns a promise that is broken, or "".
func (w site) next(visit func(site)) string {
	with := func(i int, change func(*site, *machine)) {
		next := w
		change(&next, &next.boxes[i])
		visit(next)
	}
	for i, b := range w.boxes[:w.n] {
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
				b.data = w.boxes[w.leader].data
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
				return "a copy becomes a witness for values that were not compared"
			}
			if found.Confirms {
				with(i, func(w *site, _ *machine) {
					for j := range w.boxes[:w.n] {
						w.boxes[j].witness = w.boxes[j].runs
					}
				})
			}
			v.Odd = slices.Contains(found.Odd, RaftID(i+1))
		}
		p := Decide(w.state(i), v)
		switch {
		case p.Damage != "" && b.data == 0:
			return "the right data is called damaged"
		case p.Kind == Expel && b.listed:
			return "data is set aside before its member is removed"
		case p.Kind == Expel && b.healed:
			return "a machine heals twice in a day"
		case p.Kind == Expel && p.Keep != KeepHealed:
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
		if w.boxes[i].full {
			return "a node without room is admitted"
		}
		with(i, func(_ *site, b *machine) { b.listed, b.learner = true, true })
	case StepPromote:
		with(i, func(_ *site, b *machine) { b.learner = false })
	case StepRemove:
		if step.Why == "heals" && !w.boxes[i].learner &&
			w.count(func(b machine) bool { return (b.asks && !b.listed) || (!b.member && b.listed) })+w.want-w.count(votes) > 0 {
			return "two voters heal at once"
		}
		if step.Why == "no-room" && w.boxes[i].member {
			return "a member with data is removed for lack of room"
		}
		if step.Why == "heals" || step.Why == "no-room" {
			after := w
			after.boxes[i].listed = false
			after.boxes[i].learner = false
			if after.spareVoters() < w.spareVoters() { // the node may never find room to come back
				return "the cluster survives fewer failures after a removal"
			}
			visit(after)
		}
	}
	return ""
}

// TestSearchHealing tries each order of flipped bits, copies from the leader, leader changes, comparisons and steps of
// a healing. Nodes and leaders do what Compare, Decide, Apply and Govern say.
func TestSearchHealing(t *testing.T) {
	for _, shape := range []struct {
		voters, copies int
		heals          bool
	}{{1, 1, false}, {2, 0, false}, {2, 1, true}, {3, 0, true}, {3, 1, true}, {5, 0, true}} {
		t.Run(fmt.Sprintf("%d voters and %d copies", shape.voters, shape.copies), func(t *testing.T) {
			first := site{n: shape.voters + shape.copies, want: shape.voters}
			for i := range first.n {
				first.boxes[i] = machine{witness: true, runs: true, listed: true, learner: i >= shape.voters, member: true}
			}
			if first.n > 3 {
				testenv.Long(t)
			}
			if first.n > 4 || (first.n > 3 && !testenv.All()) { // no copies but those of a healing
				first.copies = 2
			}
			if first.n > 4 { // no full disks
				first.fills = 1
			}
			seen := map[site]bool{first: true}
			todo := []site{first}
			whole := false
			for ; len(todo) > 0; todo = todo[1:] {
				w := todo[0]
				// All agree on a fault that each has copied, so nobody can know of it any more.
				if w.count(func(b machine) bool { return b.data != 0 && b.witness }) > w.flips {
					continue
				}
				whole = whole || (w.count(func(b machine) bool { return b.healed }) > 0 && w.count(votes) == w.want &&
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
			if whole != shape.heals {
				t.Errorf("whole again after a healing: %t", whole)
			}
		})
	}
}

// Each condition keeps a member with damaged files from healing, and its problem then says so.
func TestHealingObstacles(t *testing.T) {
	lately := searchNow.Add(-23 * time.Hour).Unix()
	for name, change := range map[string]func(*State, *View){
		"":                  func(*State, *View) {},
		"switched off":      func(_ *State, v *View) { v.Manual = true },
		"it still runs":     func(_ *State, v *View) { v.Runs = true },
		"no majority":       func(_ *State, v *View) { v.Nodes = v.Nodes[:1] },
		"no leader":         func(_ *State, v *View) { v.Nodes[0].Answer.Leader = 0 },
		"an older build":    func(_ *State, v *View) { v.Nodes[0].Answer.History = nil },
		"another version":   func(_ *State, v *View) { v.Nodes[1].Answer.Version = "2" },
		"another cluster":   func(_ *State, v *View) { v.Nodes[0].Answer.History.Cluster = 10 },
		"a longer log":      func(_ *State, v *View) { v.Log.Committed, v.Log.End = 1, 1 },
		"healed lately":     func(s *State, _ *View) { s.Healed = &Healing{At: lately} },
		"the others recall": func(s *State, v *View) { v.Nodes[1].Answer.Known = []Counter{{ID: s.ID, Healed: lately}} },
		"a copy may run":    func(s *State, _ *View) { s.Doubt = s.Starts + 1 },
		"id-twice": func(s *State, v *View) {
			v.Alone, v.Nodes = true, append(v.Nodes, freshAnswers(&Answer{ID: s.ID, Boot: "other"})...)
		},
	} {
		w := site{n: 3, want: 3}
		for i := range 3 {
			w.boxes[i] = machine{runs: i < 2, listed: true, member: true}
		}
		s, v := w.state(2), w.view(2)
		v.Damaged = "a page is unreadable"
		change(&s, &v)
		if p := Decide(s, v); p.Kind != Blocked || p.Heals != (name == "") || (p.Waiting[0].Code == "healing") != (p.Heals || v.Runs) {
			t.Errorf("%s: %+v", name, p)
		}
	}
}

// A disk that was rolled back has forgotten under which raft IDs it voted, and when it healed.
func TestOldDiskHeals(t *testing.T) {
	w := site{n: 3, want: 3}
	w.boxes[0], w.boxes[1] = machine{runs: true, listed: true, member: true}, machine{runs: true, listed: true, member: true}
	w.boxes[2].member = true
	s, v := w.state(2), w.view(2)
	later := KnownNode{ID: s.ID, Starts: s.Starts + 3, Boots: []string{"later"}}
	v.Alone, v.Nodes[0].Answer.Known = true, []Counter{{ID: later.ID, Starts: later.Starts, Boots: later.Boots}}
	healed := Apply(s, Decide(s, v))
	if healed.Member || healed.Healed == nil || healed.Starts <= later.Starts || healed.RaftID < s.RaftID+3<<44 {
		t.Fatalf("%+v", healed)
	}
	answer := Attest(healed, v.Own)
	other := Learn(State{ID: healID(0), Peers: []KnownNode{later}}, freshAnswers(&answer))
	old := Attest(s, v.Own)
	if known := Attest(Learn(other, freshAnswers(&old)), v.Own).Known; known[0].Healed != searchNow.Unix() {
		t.Errorf("the others forget the healing: %+v", known)
	}
}
