//go:build full

package env_test

import (
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/node/internal/env"
)

func TestMayRecoverWAL(t *testing.T) {
	founders := func(n int) *rules.Roster { return &rules.Roster{Founders: make([]rules.Founder, n)} }
	for name, tt := range map[string]struct {
		state        rules.State
		noHeal, want bool
	}{
		"a single node":       {state: rules.State{Member: true}, want: true},
		"the only founder":    {state: rules.State{Member: true, Pledge: founders(1)}, want: true},
		"healing is off":      {state: rules.State{Member: true}, noHeal: true},
		"one of two founders": {state: rules.State{Member: true, Pledge: founders(2)}},
		"it knows a peer":     {state: rules.State{Member: true, Peers: make([]rules.KnownNode, 1)}},
		"it was admitted":     {state: rules.State{Member: true, RaftID: 7}},
		"a new node":          {},
	} {
		if got := env.MayRecoverWAL(env.Config{NoHeal: tt.noHeal}, tt.state); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
