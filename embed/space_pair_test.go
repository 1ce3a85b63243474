package embed_test

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/extent"
	"github.com/quorate/quorate/internal/space"
)

// The copy of a pair has room, and its only voter has none.
func TestCopySparesItsVoter(t *testing.T) {
	t.Parallel()
	extent.Long(t)
	ctx, c, j := t.Context(), fast(t), fast(t)
	c.MinFreeBytes = 1 << 60
	voter := start(t, c)
	waitFor(t, "ready", voter.Ready())
	j.Name, j.InitialCluster = "copy", map[string]string{c.Name: c.PeerURL, "copy": j.PeerURL}
	j.EtcdConfig = func(e *embed.EtcdConfig) { e.ClusterState = "existing" }
	if _, err := voter.Client().MemberAddAsLearner(ctx, []string{j.PeerURL}); err != nil {
		t.Fatal(err)
	}
	spare := start(t, j)
	put := func() error { _, err := spare.Client().Put(ctx, "k", "v"); return err }
	eventually(t, "the copy refuses a put", func() bool { return errors.Is(space.Cause(put()), space.ErrDiskFull) })
	if s := spare.Status(); !s.VoterSpaceLow || s.SpaceLow {
		t.Errorf("the status does not say whose disk it is: %+v", s)
	}
	eventually(t, "the reserve takes a lease", func() bool { _, err := spare.Client().Grant(space.Reserve(ctx), 60); return err == nil })
	stop(t, voter)
	c.MinFreeBytes = -1
	start(t, c)
	eventually(t, "writes resume", func() bool { return put() == nil && !spare.Status().VoterSpaceLow })
}
