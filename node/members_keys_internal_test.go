package node

import (
	"testing"

	"github.com/quorate/quorate/node/internal/env"
)

// The leader's node reads the pause, the nodes that are gone, and the wanted number of voters.
func TestLeaderReadsMembershipKeys(t *testing.T) {
	t.Parallel()
	n, err := Start(t.Context(), Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if err := n.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Etcd().Put(t.Context(), env.VotersKey, "5"); err != nil {
		t.Fatal(err)
	}
	if err := n.members.RequestRemoval(t.Context(), "0123456789abcdef"); err != nil {
		t.Fatal(err)
	}
	for _, paused := range []bool{true, false} {
		if paused {
			_, err = n.Etcd().Put(t.Context(), env.PauseKey, "")
		} else {
			_, err = n.Etcd().Delete(t.Context(), env.PauseKey)
		}
		if err != nil {
			t.Fatal(err)
		}
		l, err := n.core.Runner.Lead(t.Context())
		if err != nil || l.Paused != paused || l.Voters != 5 || len(l.Gone) != 1 || l.Gone[0] != "0123456789abcdef" || len(l.List) != 1 || l.Quota == 0 {
			t.Errorf("paused %v: %+v, %v", paused, l, err)
		}
	}
}
