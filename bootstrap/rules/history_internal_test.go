package rules

import (
	"fmt"
	"slices"
	"testing"
)

var healHome = Hash{7}

func healID(i int) string { return fmt.Sprintf("%016x", i+1) }

func healState(i int) State {
	return State{ID: healID(i), Starts: 5, Boot: "b", Started: true, Member: true, Home: healHome, RaftID: RaftID(i + 1), EtcdCluster: 9, EtcdMember: uint64(i + 1)}
}

func healView(i int) View {
	return View{Own: Own{Cluster: "c", Voters: 3, Name: fmt.Sprint("n", i+1), Version: "1", Advertise: Founder{ID: healID(i), PeerURL: fmt.Sprint("https://10.0.0.", i+1, ":4782")}},
		Data: DataWhole, Checked: true}
}

func heard(answers ...*Answer) (l []Seen) {
	for _, a := range answers {
		l = append(l, Seen{ID: a.ID, Answer: a, Fresh: true, Stable: true})
	}
	return l
}

func withLog(i int, h *History) *Answer {
	a := Attest(healState(i), healView(i).Own)
	a.Changes, a.History, a.End = true, h, h.End
	return &a
}

// allLogs returns each log of up to four entries, with terms that never fall and one of two contents.
func allLogs() (all [][]Mark) {
	var grow func(log []Mark)
	grow = func(log []Mark) {
		if all = append(all, log); len(log) == 4 {
			return
		}
		for term := uint64(1); term <= 3; term++ {
			for sum := uint32(1); sum <= 2 && (log == nil || term >= log[len(log)-1].Term); sum++ {
				grow(append(slices.Clone(log), Mark{uint64(len(log) + 1), term, sum}))
			}
		}
	}
	grow(nil)
	return all
}

// Of a pair, with each two committed logs: the voter serves only if it has all that the copy has, or more entries of
// another history; the copy stops only for another history; and a contradiction is always reported on both.
func TestSearchLogsOfPair(t *testing.T) {
	logs := allLogs()
	history := func(member int, log []Mark) *History {
		return &History{Cluster: 9, Member: RaftID(member + 1), End: uint64(len(log)), Committed: uint64(len(log)), Voters: []RaftID{1}, Marks: log}
	}
	decide := func(i int, own, other []Mark) Plan {
		v := healView(i)
		v.Log, v.Nodes = history(i, own), heard(withLog(1-i, history(1-i, other)))
		return Decide(healState(i), v)
	}
	tells := func(p Plan) bool {
		return slices.ContainsFunc(p.Waiting, func(r Reason) bool { return r.Code == "history-differs" }) ||
			slices.ContainsFunc(p.Notices, func(r Reason) bool { return r.Code == "history-differs-there" })
	}
	for _, voter := range logs {
		for _, copied := range logs {
			n := min(len(voter), len(copied))
			differ := !slices.Equal(voter[:n], copied[:n])
			v, c := decide(0, voter, copied), decide(1, copied, voter)
			if (v.Kind == Blocked) != (len(voter) < len(copied)) || (c.Kind == Blocked) != differ || tells(v) != differ || tells(c) != differ {
				t.Fatalf("the voter has %v, the copy %v:\n%+v\n%+v", voter, copied, v, c)
			}
		}
	}
}

// A member knows only the first entry of each term of a log that the other has cut. The terms still show it.
func TestTermsContradict(t *testing.T) {
	old := &History{Marks: []Mark{{1, 2, 0}, {315, 2, 7}}}
	if at := old.divergesAt(&History{Marks: []Mark{{1, 2, 0}, {255, 3, 0}, {90_000, 3, 8}}}); at != 255 {
		t.Errorf("they part at %d", at)
	}
	if at := old.divergesAt(&History{Marks: []Mark{{1, 2, 0}, {316, 3, 0}, {90_000, 3, 8}}}); at != 0 {
		t.Errorf("one that lags parts at %d", at)
	}
}

// For each number of voters, and each set of them that lacks a committed entry: they stop exactly if they could elect
// a leader. An end of a log that was read before the entry was committed stops nobody.
func TestSearchVotersBehind(t *testing.T) {
	for n := 1; n <= 5; n++ {
		var voters []RaftID
		for i := range n {
			voters = append(voters, RaftID(i+1))
		}
		for lack := 1; lack < 1<<n; lack += 2 { // the first voter lacks it, and the copy has it
			log := func(i int) *History {
				end := uint64(10 - lack>>i&1)
				return &History{Cluster: 9, Member: RaftID(i + 1), End: end, Committed: end, Voters: voters}
			}
			var answers []*Answer
			lacking := 1
			for i := 1; i <= n; i++ {
				answers, lacking = append(answers, withLog(i, log(i))), lacking+lack>>i&1
			}
			v := healView(0)
			v.Log, v.Nodes = log(0), heard(answers...)
			if p := Decide(healState(0), v); (p.Kind == Blocked) != (n == 1) {
				t.Errorf("%d voters, of which %b lack it, after one round: %+v", n, lack, p)
			}
			v.Earlier = answers
			if p := Decide(healState(0), v); (p.Kind == Blocked) != (lacking >= Quorum(n)) {
				t.Errorf("%d voters, of which %b lack it: %+v", n, lack, p)
			}
		}
	}
}

// A voter that has lost writes stays stopped when the copy falls silent, and until the copy has taken over or has
// given its data up.
func TestVoterThatLostWrites(t *testing.T) {
	copyLog := &History{Cluster: 9, Member: 2, End: 315, Committed: 315, Voters: []RaftID{1}}
	v := healView(0)
	v.Log, v.End = &History{Cluster: 9, Member: 1, End: 254, Committed: 254, Voters: []RaftID{1}}, Position{254, 2}
	v.Nodes = heard(withLog(1, copyLog))
	s := Apply(healState(0), Decide(healState(0), v))
	text, err := s.Encode()
	if err == nil {
		s, err = ParseState(text)
	}
	if err != nil {
		t.Fatal(err)
	}

	stopped := Attest(s, v.Own)
	stopped.Changes, stopped.History = true, v.Log
	onCopy := healView(1)
	onCopy.Log, onCopy.End, onCopy.Nodes = copyLog, Position{315, 2}, heard(&stopped)
	list := []ListEntry{{ID: 1, Node: healID(0)}, {ID: 2, Node: healID(1), Learner: true}}
	if p := Decide(healState(1), onCopy); len(p.Notices) != 1 || p.Notices[0].Code != "history-lost-there" || p.Notices[0].Have != 61 {
		t.Errorf("the copy: %+v", p)
	}
	if verdict := MayTakeOver(healState(1), onCopy, Word{Lost: []string{"n1"}, After: LostAfter, List: list}); verdict.Refusal != nil {
		t.Errorf("the copy may not take over: %+v", verdict.Refusal)
	}

	unreadable := withLog(1, copyLog)
	unreadable.History = nil
	gaveUp := Attest(Apply(healState(1), Plan{Kind: Expel}), onCopy.Own)
	taker := Attest(TakenOver(healState(1), healID(8), onCopy.End, nil), onCopy.Own)
	for name, tt := range map[string]struct {
		nodes []Seen
		want  Kind
	}{"silent": {nil, Blocked}, "unreadable": {heard(unreadable), Blocked}, "given up": {heard(&gaveUp), Restart}, "taken over": {heard(&taker), Expel}} {
		if v.Nodes = tt.nodes; Decide(s, v).Kind != tt.want {
			t.Errorf("%s: %+v", name, Decide(s, v))
		}
	}
}

// Two of three went on without writes that the third has. They stop as long as their log is the shorter one.
func TestShorterMajorityStops(t *testing.T) {
	voters := []RaftID{1, 2, 3}
	third := withLog(2, &History{Cluster: 9, Member: 3, End: 315, Committed: 315, Voters: voters, Marks: []Mark{{315, 2, 1}}})
	for end, want := range map[uint64]Kind{314: Blocked, 315: Restart} {
		v := healView(0)
		v.Log, v.Nodes = &History{Cluster: 9, Member: 1, End: end, Committed: end, Voters: voters, Marks: []Mark{{255, 3, 1}}}, heard(third)
		if p := Decide(healState(0), v); p.Kind != want || len(p.Problems()) != 1 {
			t.Errorf("with %d entries: %+v", end, p)
		}
	}
}

// Two of three lack what the third has, and all run. One of them goes on, so that only the third can be elected.
// The other follows once the first has caught up.
func TestOneOfTwoBehindGoesOn(t *testing.T) {
	voter := func(i int, end uint64) *Answer {
		a := withLog(i, &History{Cluster: 9, Member: RaftID(i + 1), End: end, Committed: end, Voters: []RaftID{1, 2, 3}})
		a.Runs = RaftID(i + 1)
		return a
	}
	decide := func(s State, i int, others ...*Answer) Plan {
		v := healView(i)
		v.Log, v.Nodes, v.Earlier = voter(i, 5).History, heard(others...), others
		return Decide(s, v)
	}
	first, second := decide(healState(0), 0, voter(1, 5), voter(2, 9)), decide(healState(1), 1, voter(0, 5), voter(2, 9))
	if first.Kind != Restart || second.Kind != Blocked {
		t.Fatalf("%+v\n%+v", first, second)
	}
	stopped := Apply(healState(1), second)
	for end, want := range map[uint64]Kind{8: Blocked, 9: Restart} {
		if p := decide(stopped, 1, voter(0, end), voter(2, 9)); p.Kind != want {
			t.Errorf("the first has %d entries: %+v", end, p)
		}
	}
	if p := decide(stopped, 1, voter(2, 9)); p.Kind != Blocked {
		t.Errorf("the first is silent: %+v", p)
	}
}
