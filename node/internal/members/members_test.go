//go:build full

package members

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/env/envtest"
)

func TestCheckRemoveAndLeave(t *testing.T) {
	voter := func(name, rpc string) diagnosis.Member {
		return diagnosis.Member{ID: "id-" + name, Name: name, Role: "voter", RPC: rpc, Phase: "member"}
	}
	self := voter("self", "")
	self.Self = true
	a := voter("a", "ok")
	b := voter("b", "ok")
	gone := voter("gone", "no answer")
	copies, waits := diagnosis.Member{ID: "c", Role: "learner", RPC: "ok"}, diagnosis.Member{ID: "w", RPC: "ok"}
	blocked := a
	blocked.Phase = string(diagnosis.Blocked)
	unasked := voter("unasked", "")
	unasked.Gossip = "alive"
	for name, tt := range map[string]struct {
		members []diagnosis.Member
		force   bool
		refused string
		wanted  int
	}{
		"with a copy":                         {[]diagnosis.Member{self, a, b, copies}, false, "", 0},
		"with one who waits":                  {[]diagnosis.Member{self, a, b, waits}, false, "", 0},
		"nobody in its place":                 {[]diagnosis.Member{self, a, b}, false, "no-successor", 0},
		"nobody, and that is meant":           {[]diagnosis.Member{self, a, b}, true, "", 0},
		"the others are no majority":          {[]diagnosis.Member{self, a, gone}, true, "no-quorum", 0},
		"the only voter":                      {[]diagnosis.Member{self}, true, "last-voter", 0},
		"the only voter, and a successor":     {[]diagnosis.Member{self, copies}, false, "", 0},
		"a copy may always go":                {[]diagnosis.Member{{Self: true, Role: "learner"}, gone}, false, "", 0},
		"who is no member may, and it is one": {[]diagnosis.Member{{Self: true}, a, b}, false, "", 0},
		"two stay, and are meant to":          {[]diagnosis.Member{self, a, b}, false, "", 1},
		"two stay of whom three are wanted":   {[]diagnosis.Member{self, a, b}, false, "no-successor", 3},
	} {
		if got := codeOf(checkLeave(diagnosis.Status{Quorum: true, Members: tt.members}, tt.wanted, tt.force)); got != tt.refused {
			t.Errorf("%s: leave is refused for %q, want %q", name, got, tt.refused)
		}
	}
	for name, tt := range map[string]struct {
		member  diagnosis.Member
		refused string
	}{
		"one that is silent":              {gone, ""},
		"one that only answers":           {blocked, ""},
		"one that runs":                   {a, "member-runs"},
		"one that runs, and is not asked": {unasked, "member-runs"},
		"this one":                        {self, "member-runs"},
	} {
		if got := codeOf(checkRemove(tt.member)); got != tt.refused {
			t.Errorf("%s: removal is refused for %q, want %q", name, got, tt.refused)
		}
	}
	twin := a
	twin.ID = "id-a2"
	for name, want := range map[string]string{"a": "name-twice", "id-a2": "", "b": "", "w": "no-member", "": "no-member"} {
		if _, err := findMember([]diagnosis.Member{a, twin, b, waits}, name); codeOf(err) != want {
			t.Errorf("find %q: %v, want %q", name, err, want)
		}
	}
}

func codeOf(err error) string {
	if p, ok := errors.AsType[*problem.Error](err); ok && errors.Is(err, env.ErrMembers) {
		return p.Code
	}
	return ""
}

func TestRetry(t *testing.T) {
	t.Parallel()
	refusal := errors.New("nobody is there yet")
	left := 2
	if err := retry(t.Context(), t.Context(), func() error {
		left--
		if left >= 0 {
			return refusal
		}
		return nil
	}); err != nil {
		t.Errorf("in the end it was permitted: %v", err)
	}
	soon, cancel := context.WithCancel(t.Context())
	cancel()
	if err := retry(soon, t.Context(), func() error { return refusal }); !errors.Is(err, refusal) {
		t.Errorf("it was never permitted: %v", err)
	}
}

func TestRejoinTarget(t *testing.T) {
	ours := rules.Hash{1}
	theirs := rules.Hash{2}
	third := rules.Hash{3}
	member := rules.State{ID: "a", TargetCluster: ours, Started: true, Member: true}
	joining := rules.State{ID: "a", TargetCluster: ours, Started: true}
	list := func(near ...bool) (l []rules.ListEntry) {
		for i, n := range near {
			l = append(l, rules.ListEntry{ID: rules.RaftID(i + 1), Node: string(rune('a' + i)), UpToDate: n})
		}
		return l
	}
	of := func(clusters ...rules.Hash) (l []bootstrap.NodeStatus) {
		for _, h := range clusters {
			l = append(l, bootstrap.NodeStatus{ID: h.Short(), Member: h, Responds: true})
		}
		return l
	}
	for name, tt := range map[string]struct {
		d       bootstrap.DriverStatus
		refused string
		cluster rules.Hash
	}{
		"the others have it all":        {bootstrap.DriverStatus{State: member, List: list(false, true, true), Leader: 2}, "", ours},
		"one of two is missing":         {bootstrap.DriverStatus{State: member, List: list(true, true, false), Leader: 2}, "no-quorum", ours},
		"of two voters each has it all": {bootstrap.DriverStatus{State: member, List: list(true, true), Leader: 2}, "no-quorum", ours},
		"no leader":                     {bootstrap.DriverStatus{State: member, List: list(false, true, true)}, "no-quorum", ours},
		"removed meanwhile":             {bootstrap.DriverStatus{State: member, List: list(true, true)[1:], Leader: 2}, "", ours},
		"another cluster answers":       {bootstrap.DriverStatus{State: member, List: list(true), Leader: 1, Nodes: of(ours, theirs)}, "", theirs},
		"but the own data is lost": {bootstrap.DriverStatus{State: member, List: list(false, true, true),
			Leader: 2, Nodes: of(ours, theirs), Plan: rules.Blocked}, "", ours},
		"two others answer":                   {bootstrap.DriverStatus{State: member, Nodes: of(theirs, third)}, "two-clusters", ours},
		"no data, and its cluster is no more": {bootstrap.DriverStatus{State: rules.State{ID: "a", TargetCluster: ours}, Nodes: of(theirs)}, "", theirs},
		"no data":                             {bootstrap.DriverStatus{State: rules.State{ID: "a"}}, "no-data", rules.Hash{}},
		"it is joining":                       {bootstrap.DriverStatus{State: joining, List: list(false, true, true), Leader: 2}, "no-data", ours},
		"damaged while it joined": {bootstrap.DriverStatus{State: joining, List: list(false, true, true),
			Leader: 2, Plan: rules.Blocked, Corruption: "files"}, "", ours},
		"the same without a leader": {bootstrap.DriverStatus{State: joining, Plan: rules.Blocked, Corruption: "files"}, "no-quorum", ours},
		"another disk has the ID": {bootstrap.DriverStatus{
			State:    member,
			List:     list(false, true, true),
			Leader:   2,
			Plan:     rules.Blocked,
			Problems: []problem.Problem{{Code: "disk-old"}},
		}, "disk-old", ours},
	} {
		cluster, err := rejoinTarget(tt.d)
		if codeOf(err) != tt.refused || cluster != tt.cluster {
			t.Errorf("%s: %v, %v; want %q, %v", name, cluster.Short(), err, tt.refused, tt.cluster.Short())
		}
	}
}

// fakeNode is a node whose member list the test sets. It records its calls among those of the driver.
type fakeNode struct {
	Node
	members []diagnosis.Member
	files   error
	calls   chan string
}

func (f *fakeNode) Status() diagnosis.Status {
	return diagnosis.Status{Quorum: true, Members: f.members}
}
func (f *fakeNode) ReleaseHolds(context.Context)          { f.calls <- "release" }
func (f *fakeNode) Resume()                               { f.calls <- "resume" }
func (f *fakeNode) Refresh(context.Context)               {}
func (f *fakeNode) MayLeave(diagnosis.Status, bool) error { return f.files }

func (f *fakeNode) called() (all []string) {
	for synctest.Wait(); len(f.calls) > 0; {
		all = append(all, <-f.calls)
	}
	return all
}

// A node releases its locks while its member can still write, and only if it may leave.
func TestLeaveAndJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, owner := envtest.New(t, env.Config{Name: "a"})
		driver := envtest.Join(owner, bootstrap.DriverStatus{State: rules.State{Started: true}})
		f := &fakeNode{members: []diagnosis.Member{{Self: true, Role: "voter"}}, calls: driver.Calls}
		n := &Members{Env: e, Node: f, Holders: f, Files: f, SealSocket: func() func() { return func() {} }}
		if err, calls := n.Leave(t.Context(), true), f.called(); codeOf(err) != "last-voter" || calls != nil {
			t.Errorf("the only voter: %v, after %q", err, calls)
		}
		f.members, f.files = append(f.members, diagnosis.Member{Role: "learner", RPC: "ok"}), errors.New("the only copy")
		if err, calls := n.Leave(t.Context(), true), f.called(); err != f.files || calls != nil {
			t.Errorf("with the only copy of files: %v, after %q", err, calls)
		}
		f.files = nil
		left := make(chan error, 1)
		go func() { left <- n.Leave(t.Context(), false) }()
		if calls := f.called(); !slices.Equal(calls, []string{"release", "leave"}) || len(left) > 0 {
			t.Errorf("while its member runs it has called %q, and returned %d times", calls, len(left))
		}
		driver.Set(func(s *bootstrap.DriverStatus) { s.State = rules.State{Left: true} })
		if err := errors.Join(<-left, n.Join(t.Context())); err != nil || !slices.Equal(f.called(), []string{"rejoin", "resume"}) {
			t.Errorf("it has not left and joined again: %v", err)
		}
	})
}
