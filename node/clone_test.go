package node_test

import (
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/node"
)

// A clone does not start while its original runs. Once the original is off, the same start is a move.
func TestCloneBesideOriginal(t *testing.T) {
	t.Parallel()
	ctx := testContext(t, time.Minute)
	cfgs := clusterConfigs(t, 2)
	for i := range cfgs {
		cfgs[i].Join = joinOf(cfgs[i])
		cfgs[i].Voters = 1
	}
	original := start(t, cfgs[0])
	eventually(t, "its stored membership", original, func() bool {
		state, _ := bootstrap.LoadState(cfgs[0].DataDir)
		return state.Member
	})
	if err := original.Close(); err != nil {
		t.Fatal(err)
	}
	clone := cfgs[1]
	copyDir(t, cfgs[0].DataDir, clone.DataDir)
	before, err := bootstrap.LoadState(clone.DataDir)
	if err != nil || !before.Advertised.IsValid() {
		t.Fatalf("the state has the address %v: %v", before.Advertised, err)
	}
	original = start(t, cfgs[0])
	for range 2 {
		n, err := node.Start(ctx, clone)
		if err == nil {
			n.Close()
		}
		if p, ok := errors.AsType[*node.Error](err); !ok || p.Code != "disk-cloned" || !errors.Is(err, node.ErrDataDir) {
			t.Fatalf("the clone's start returns %v", err)
		}
	}
	if after, err := bootstrap.LoadState(clone.DataDir); err != nil || after.Starts != before.Starts {
		t.Errorf("the clone's start counter went from %d to %d: %v", before.Starts, after.Starts, err)
	}
	put(t, ctx, original)
	if err := original.Close(); err != nil {
		t.Fatal(err)
	}
	put(t, ctx, start(t, clone))
}
