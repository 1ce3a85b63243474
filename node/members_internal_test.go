package node

import (
	"context"
	"errors"
	"testing"

	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/members"
)

// Who may be taken out, by what this node sees of the others.
func TestMayGo(t *testing.T) {
	voter := func(name, rpc string) diagnosis.Member {
		return diagnosis.Member{ID: "id-" + name, Name: name, Role: "voter", RPC: rpc, Phase: "member"}
	}
	self := voter("self", "")
	self.Self = true
	a, b, gone := voter("a", "ok"), voter("b", "ok"), voter("gone", "no answer")
	copies, waits := diagnosis.Member{ID: "c", Role: "learner", RPC: "ok"}, diagnosis.Member{ID: "w", RPC: "ok"}
	blocked := a
	blocked.Phase = string(Blocked)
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
		if got := codeOf(members.MayLeave(diagnosis.Status{Quorum: true, Members: tt.members}, tt.wanted, tt.force)); got != tt.refused {
			t.Errorf("%s: leave is refused for %q, want %q", name, got, tt.refused)
		}
	}
	for name, tt := range map[string]struct {
		member  diagnosis.Member
		refused string
	}{
		"one that is silent": {gone, ""}, "one that only answers": {blocked, ""}, "one that runs": {a, "member-runs"}, "one that runs, and is not asked": {unasked, "member-runs"}, "this one": {self, "member-runs"},
	} {
		if got := codeOf(members.MayRemove(tt.member)); got != tt.refused {
			t.Errorf("%s: removal is refused for %q, want %q", name, got, tt.refused)
		}
	}
	twin := a
	twin.ID = "id-a2"
	for name, want := range map[string]string{"a": "name-twice", "id-a2": "", "b": "", "w": "no-member", "": "no-member"} {
		if _, err := members.Find([]diagnosis.Member{a, twin, b, waits}, name); codeOf(err) != want {
			t.Errorf("find %q: %v, want %q", name, err, want)
		}
	}
}

func codeOf(err error) string {
	var p *Error
	if errors.As(err, &p) && errors.Is(err, ErrMembers) {
		return p.Code
	}
	return ""
}

// What stands against a wish may be over in a moment, and need not be.
func TestPatiently(t *testing.T) {
	t.Parallel()
	refusal := errors.New("nobody is there yet")
	left := 2
	if err := members.Patiently(t.Context(), t.Context(), func() error {
		if left--; left >= 0 {
			return refusal
		}
		return nil
	}); err != nil {
		t.Errorf("in the end it was permitted: %v", err)
	}
	soon, cancel := context.WithCancel(t.Context())
	cancel()
	if err := members.Patiently(soon, t.Context(), func() error { return refusal }); !errors.Is(err, refusal) {
		t.Errorf("it was never permitted: %v", err)
	}
}
