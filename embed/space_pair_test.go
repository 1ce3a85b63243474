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

// Of three voters one may be nearly full. With two, or with one beside a stopped one, writes that add are refused.
func TestWritesNeedMajorityWithSpace(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	configs := map[string]embed.Config{}
	ctx, ms := t.Context(), startCluster(t, 3, func(c *embed.Config) { configs[c.Name] = *c })
	roomy := leader(t, ms)
	a, b := without(ms, roomy)[0], without(ms, roomy)[1]
	restart := func(m *embed.Member, least int64) *embed.Member {
		awaitStart(t, m)
		c := configs[m.Name()]
		c.MinFreeBytes = least
		stop(t, m)
		return start(t, c)
	}
	put := func() error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := roomy.Client().Put(ctx, "k", "v")
		return err
	}
	refused := func() bool { return errors.Is(space.Cause(put()), space.ErrDiskFull) }
	a = restart(a, 1<<60)
	awaitStart(t, b)
	stop(t, b)
	eventually(t, "the full voter is needed", refused)
	b = start(t, configs[b.Name()])
	eventually(t, "writes resume beside one full voter", func() bool { return put() == nil })
	restart(b, 1<<60)
	eventually(t, "a put is refused, and the status says for whom", func() bool {
		s := roomy.Status()
		return s.VoterSpaceLow && !s.SpaceLow && len(s.LowVoters) == 2 && slices.Contains(s.LowVoters, a.Status().ID) && refused()
	})
	eventually(t, "a lease and a delete pass", func() bool {
		_, errGrant := roomy.Client().Grant(space.Reserve(ctx), 60)
		_, errDelete := roomy.Client().Delete(ctx, "k")
		return errGrant == nil && errDelete == nil
	})
}
