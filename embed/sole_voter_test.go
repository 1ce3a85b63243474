package embed_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wait"
)

// The voter crashes just after a write, whose commit index is not in its WAL yet. The learner has missed that write. Both
// are read from throughout the next election.
func TestSoleVoterReadsAfterCrash(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	voterConfig, learnerConfig := fastConfig(t), fastConfig(t)
	voterConfig.NoFsync = false // the election's sync is the time in which a read is wrong
	voterConfig.Election, learnerConfig.Election = 300*time.Millisecond, 300*time.Millisecond
	governed(&voterConfig)
	governed(&learnerConfig)
	voter := startReady(t, voterConfig)
	learnerConfig.Name, learnerConfig.RaftID, learnerConfig.InitialCluster = "learner", 0x100000003039, urls(t, voter)
	if err := voter.Admit(t.Context(), embed.MemberInfo{ID: learnerConfig.RaftID, Name: "learner", PeerURLs: []string{learnerConfig.PeerURL}}); err != nil {
		t.Fatal(err)
	}
	learner := startReady(t, learnerConfig)
	for round := range 5 {
		learner.Abandon(t.Context())
		value, image := fmt.Sprint(round), filepath.Join(t.TempDir(), "image")
		_, err := voter.Client().Put(t.Context(), "k", value)
		if err = errors.Join(err, os.CopyFS(image, os.DirFS(voterConfig.Dir))); err != nil {
			t.Fatal(err)
		}
		voter.Abandon(t.Context())
		voterConfig.Dir = image
		learner = start(t, learnerConfig)
		voter = start(t, voterConfig)
		var reads sync.WaitGroup
		for name, m := range map[string]*embed.Member{"voter": voter, "learner": learner} {
			reads.Go(func() { readUntilReady(t, name, m, value) })
		}
		reads.Wait()
	}
}

// readUntilReady keeps beginning reads, since one that waits through an election is repeated only after a pause.
func readUntilReady(t *testing.T, name string, m *embed.Member, want string) {
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	var reads sync.WaitGroup
	defer reads.Wait()
	var report sync.Once
	for !wait.Closed(m.Ready()) && wait.Sleep(ctx, 200*time.Microsecond) {
		reads.Go(func() {
			r, err := m.Client().Get(ctx, "k")
			if err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != want {
				report.Do(func() { t.Errorf("the %s has not read %s: %v", name, want, err) })
			}
		})
	}
}

// A disk is rolled back to the time when its member was the sole voter. It must hear the leader before it elects itself.
func TestFormerSoleVoterFollows(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	newConfig := func() embed.Config {
		c := fastConfig(t)
		c.Tick, c.Election = 50*time.Millisecond, 2*time.Second
		governed(&c)
		return c
	}
	firstConfig, image := newConfig(), filepath.Join(t.TempDir(), "image")
	first := startReady(t, firstConfig)
	var others []*embed.Member
	for i := range 2 {
		c := newConfig()
		c.Name, c.RaftID, c.InitialCluster = fmt.Sprint("m", i), 0x100000003039+uint64(i), urls(t, first)
		eventually(t, "it is admitted", func() bool {
			return first.Admit(t.Context(), embed.MemberInfo{ID: c.RaftID, Name: c.Name, PeerURLs: []string{c.PeerURL}}) == nil
		})
		others = append(others, startReady(t, c))
		if i == 0 {
			first.Abandon(t.Context())
			if err := os.CopyFS(image, os.DirFS(firstConfig.Dir)); err != nil {
				t.Fatal(err)
			}
			first = startReady(t, firstConfig)
		}
		eventually(t, "it is promoted", func() bool { return first.Promote(t.Context(), c.RaftID) == nil })
	}
	first.Abandon(t.Context())
	eventually(t, "the others write", func() bool {
		_, err := others[0].Client().Put(t.Context(), "k", "new")
		return err == nil
	})
	firstConfig.Dir = image
	first = startReady(t, firstConfig)
	if r, err := first.Client().Get(t.Context(), "k"); err != nil || len(r.Kvs) != 1 {
		t.Errorf("it lacks the others' write: %v", err)
	}
}
