//go:build unix

package core

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
)

func TestWaitForAddressIsReported(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var reason string
	ctx = problem.OnWait(ctx, func(p problem.Problem) { reason = p.What; cancel() })
	_, err := newUnstartedCore(t).chooseAddress(ctx, bootstrap.OwnAddr{Explicit: "absent0"}, bootstrap.Search{}, "")
	if !errors.Is(err, context.Canceled) || !strings.Contains(reason, "absent0") {
		t.Errorf("it reports %q, and returns %v", reason, err)
	}
}

func TestOnlyMembersVouchForAddress(t *testing.T) {
	rpc := netip.MustParseAddrPort("10.0.0.2:4781")
	others := []string{"member"}
	for _, tt := range []struct {
		by      bootstrap.Caller
		members []string
		want    bool
	}{
		{bootstrap.Caller{ID: "member", RPC: rpc}, others, true},
		{bootstrap.Caller{ID: "proxy", RPC: rpc}, others, false},
		{bootstrap.Caller{ID: "newcomer", RPC: rpc}, nil, true},
		{bootstrap.Caller{ID: "client"}, nil, false},
	} {
		if got := vouchesForAddress(tt.by, tt.members); got != tt.want {
			t.Errorf("%s, with %d members: %v", tt.by.ID, len(tt.members), got)
		}
	}
}

// Any ordinary node may become the learner, also one on another network.
func TestLearnerVouchesOnlyForSoleVoter(t *testing.T) {
	members := []embed.MemberInfo{{ID: 1, Name: "self"}, {ID: 2, Name: "learner", Learner: true}, {ID: 3, Name: "voter"}}
	for n, want := range []string{"", "learner", "voter"} {
		if got := strings.Join(listOtherVotersOrLearners(members[:n+1], 1), " "); got != want {
			t.Errorf("of %d members, these vouch: %q", n+1, got)
		}
	}
}

// A node restarts for each new address, and serves requests before its member runs.
func TestNobodyVouchesForStartingMember(t *testing.T) {
	c := newUnstartedCore(t)
	for _, isMember := range []bool{false, true} {
		c.Runner.savedState.Store(&bootstrap.State{Member: isMember})
		if c.canJudgeAddress(c.Member()) == isMember {
			t.Errorf("a member: %t, and it judges its address: %[1]t", isMember)
		}
	}
}
