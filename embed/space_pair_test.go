package embed_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/testenv"
)

// The learner of a pair has free space, and its only voter has none.
func TestLearnerRespectsVoterDiskSpace(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	ctx := t.Context()
	c := fastConfig(t)
	j := fastConfig(t)
	c.MinFreeBytes = 1 << 60
	voter := start(t, c)
	waitFor(t, "ready", voter.Ready())
	j.Name, j.InitialCluster = "copy", map[string]string{c.Name: c.PeerURL, "copy": j.PeerURL}
	j.EtcdConfig = func(e *embed.EtcdConfig) { e.ClusterState = "existing" }
	if _, err := voter.Client().MemberAddAsLearner(ctx, []string{j.PeerURL}); err != nil {
		t.Fatal(err)
	}
	learner := start(t, j)
	put := func() error { _, err := learner.Client().Put(ctx, "k", "v"); return err }
	eventually(t, "the learner rejects a put", func() bool { return errors.Is(space.Cause(put()), space.ErrDiskFull) })
	if s := learner.Status(); !s.VoterSpaceLow || s.SpaceLow {
		t.Errorf("the status does not report whose disk is full: %+v", s)
	}
	eventually(t, "a lease is granted from the reserve", func() bool { _, err := learner.Client().Grant(space.Reserve(ctx), 60); return err == nil })
	stop(t, voter)
	c.MinFreeBytes = -1
	start(t, c)
	eventually(t, "writes resume", func() bool { return put() == nil && !learner.Status().VoterSpaceLow })
}

// One of three voters may be nearly full. If a second is full or stopped, writes that add data are rejected.
func TestWritesNeedMajorityWithSpace(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	configs := map[string]embed.Config{}
	ctx, ms := t.Context(), startCluster(t, 3, func(c *embed.Config) { configs[c.Name] = *c })
	lead := leader(t, ms)
	a, b := without(ms, lead)[0], without(ms, lead)[1]
	restart := func(m *embed.Member, minFree int64) *embed.Member {
		awaitStart(t, m)
		c := configs[m.Name()]
		c.MinFreeBytes = minFree
		stop(t, m)
		return start(t, c)
	}
	put := func() error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := lead.Client().Put(ctx, "k", "v")
		return err
	}
	refused := func() bool { return errors.Is(space.Cause(put()), space.ErrDiskFull) }
	a = restart(a, 1<<60)
	awaitStart(t, b)
	stop(t, b)
	eventually(t, "the full voter is needed", refused)
	b = start(t, configs[b.Name()])
	eventually(t, "writes resume with one full voter", func() bool { return put() == nil })
	restart(b, 1<<60)
	eventually(t, "a put is rejected, and the status lists the full voters", func() bool {
		s := lead.Status()
		return s.VoterSpaceLow && !s.SpaceLow && len(s.LowVoters) == 2 && slices.Contains(s.LowVoters, a.Status().ID) && refused()
	})
	eventually(t, "a grant and a delete succeed", func() bool {
		_, errGrant := lead.Client().Grant(space.Reserve(ctx), 60)
		_, errDelete := lead.Client().Delete(ctx, "k")
		return errGrant == nil && errDelete == nil
	})
}
