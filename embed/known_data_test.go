package embed_test

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// localReads returns each way in which a client gets a member's own data.
func localReads(c *clientv3.Client) map[string]func(context.Context) error {
	local := clientv3.WithSerializable()
	return map[string]func(context.Context) error{
		"Get": func(ctx context.Context) error { _, err := c.Get(ctx, "k", local); return err },
		"GetStream": func(ctx context.Context) error {
			stream, err := c.GetStream(ctx, "k", local)
			if err == nil {
				_, err = clientv3.GetStreamToGetResponse(stream)
			}
			return err
		},
		"Txn": func(ctx context.Context) error {
			_, err := c.Txn(ctx).Then(clientv3.OpGet("k", local)).Commit()
			return err
		},
		"Snapshot": func(ctx context.Context) error {
			r, err := c.Snapshot(ctx)
			if err == nil {
				defer r.Close()
				_, err = io.Copy(io.Discard, r)
			}
			return err
		},
	}
}

// A learner is admitted, but the cluster loses its quorum before the learner has any data. Later it catches up, and then
// boots alone.
func TestNewMemberHasNoData(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cfgs := map[string]embed.Config{}
	ms := startCluster(t, 2, governed, func(c *embed.Config) { cfgs[c.Name] = *c })
	l := leader(t, ms)
	if _, err := l.Client().Put(t.Context(), "k", "v"); err != nil {
		t.Fatal(err)
	}
	c := fastConfig(t)
	c.Name, c.RaftID, c.Socket, c.InitialCluster = "new", 0x100000003039, filepath.Join(testenv.ShortDir(t), "s"), urls(t, l)
	governed(&c)
	if err := l.Admit(t.Context(), embed.MemberInfo{ID: c.RaftID, Name: c.Name, PeerURLs: []string{c.PeerURL}}); err != nil {
		t.Fatal(err)
	}
	l.Abandon(t.Context())

	m := start(t, c)
	checkHasNoData(t, m, c)
	m.Abandon(t.Context())
	m = start(t, c)
	checkHasNoData(t, m, c)

	again := start(t, cfgs[fmt.Sprint("m", slices.Index(ms, l))])
	waitFor(t, "the learner catches up", m.Ready())
	for _, x := range append(without(ms, l), again, m) {
		x.Abandon(t.Context())
	}
	m = start(t, c)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for name, read := range waysToData(t, m, c) {
		if err := read(ctx); err != nil {
			t.Errorf("%s on a member that has been current: %v", name, err)
		}
	}
}

// waysToData returns each way to get the member's own data.
func waysToData(t *testing.T, m *embed.Member, c embed.Config) map[string]func(context.Context) error {
	ways := localReads(m.Client())
	for name, read := range localReads(dial(t, c.Socket)) {
		ways[name+" on the socket"] = read
	}
	ways["Leases"] = func(ctx context.Context) error { _, err := m.Client().Leases(ctx); return err }
	ways["SendSnapshot"] = func(ctx context.Context) error { return m.SendSnapshot(ctx, io.Discard) }
	ways["SaveSnapshot"] = func(ctx context.Context) error {
		_, err := m.SaveSnapshot(ctx, filepath.Join(t.TempDir(), "s.db"))
		return err
	}
	return ways
}

func checkHasNoData(t *testing.T, m *embed.Member, c embed.Config) {
	t.Helper()
	var reads sync.WaitGroup
	defer reads.Wait()
	for name, read := range waysToData(t, m, c) {
		reads.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if read(ctx) == nil {
				t.Errorf("%s succeeds on a member that has never caught up", name)
			}
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if err := m.CheckResponsive(ctx); err != nil {
		t.Errorf("the liveness check fails: %v", err)
	}
}
