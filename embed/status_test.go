//go:build unix

package embed_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
)

func TestStatus(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	cfg.MinFreeBytes = 1
	m := startReady(t, cfg)
	c, ctx := m.Client(), t.Context()
	for range 10 {
		if _, err := c.Put(ctx, "k", strings.Repeat("v", 1000)); err != nil {
			t.Fatal(err)
		}
	}
	quota := int64(512 << 20)
	if strconv.IntSize == 32 {
		quota = 56 << 20 // so that many members fit into the address space
	}
	s := m.Status()
	if s.ID == 0 || s.ClusterID == 0 || s.Leader != s.ID || s.Term == 0 || s.Applied < 10 || s.Committed < s.Applied ||
		s.DBSize == 0 || s.DBInUse == 0 || s.Quota != quota || s.FreeBytes <= 0 || s.SpaceLow || s.Learner ||
		len(s.Alarms) != 0 || !strings.HasPrefix(s.Version, "3.") {
		t.Errorf("%+v", s)
	}
	eventually(t, "the member is known by its name", func() bool {
		ms := m.Members()
		return len(ms) == 1 && ms[0].Name == "a" && ms[0].ID == s.ID && slices.Equal(ms[0].PeerURLs, []string{cfg.PeerURL}) && !ms[0].Learner
	})
	if err := m.SetPeerURL(ctx, "http://127.0.0.1:9"); err != nil {
		t.Fatal(err)
	}
	if got := m.Members()[0].PeerURLs; !slices.Equal(got, []string{"http://127.0.0.1:9"}) {
		t.Errorf("peer URLs %v", got)
	}
	if err := m.CheckCorruption(); err != nil {
		t.Error(err)
	}
}

// A database over its quota rejects writes, and reports the alarm until it has free space again.
func TestQuota(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	cfg.QuotaBytes = 1 << 20
	m := startReady(t, cfg)
	c, ctx := m.Client(), t.Context()
	// Each write has its own key, so compaction frees nothing. The first rejection may only predict a full database.
	written := 0
	eventually(t, "a write is refused, and the alarm shows", func() bool {
		written++
		_, err := c.Put(ctx, fmt.Sprint("k", written), strings.Repeat("v", 10<<10))
		return errors.Is(err, rpctypes.ErrNoSpace) && slices.Equal(m.Status().Alarms, []string{"NOSPACE"})
	})
	gone, err := c.Delete(ctx, "k", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Compact(ctx, gone.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the alarm is gone", func() bool { return len(m.Status().Alarms) == 0 })
	id := m.Status().ID
	if _, err := m.Server().Alarm(ctx, &pb.AlarmRequest{MemberID: id, Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the alarm shows", func() bool { return slices.Equal(m.Status().Alarms, []string{"CORRUPT"}) })
}

// EtcdConfig can override the quota; 0 selects etcd's default.
func TestQuotaOfEtcdConfig(t *testing.T) {
	t.Parallel()
	for set, want := range map[int64]int64{0: 2 << 30, -1: 0, 1 << 30: 1 << 30} {
		cfg := fastConfig(t)
		cfg.EtcdConfig = func(e *embed.EtcdConfig) { e.QuotaBackendBytes = set }
		m := startReady(t, cfg)
		if got := m.Status().Quota; got != want {
			t.Errorf("for %d the quota is %d, want %d", set, got, want)
		}
		if _, err := m.Client().Put(t.Context(), "k", "v"); err != nil {
			t.Error(err)
		}
	}
}

// Importing this package registers a known number of metric families.
func TestFamiliesOfAnImport(t *testing.T) {
	// 74 with etcd 3.7.3. If a release changes this much, review what it adds to the host's registry.
	const about, within = 74, 15
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"=families")
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	if n, err := strconv.Atoi(strings.TrimSpace(string(out))); err != nil || n < about-within || n > about+within {
		t.Errorf("%q etcd metric families, want about %d", out, about)
	}
}

func printFamilyCount(string) {
	all, err := embed.Gatherer().Gather()
	must(err)
	fmt.Println(len(all))
}

func TestGatherer(t *testing.T) {
	before := metricNames(t)
	etcd, err := embed.Gatherer().Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range etcd {
		if n := f.GetName(); strings.HasPrefix(n, "go_") || strings.HasPrefix(n, "process_") {
			t.Errorf("%s is not etcd's", n)
		}
	}
	// etcd's /metrics handler registers promhttp's two families.
	for _, n := range before {
		if !slices.ContainsFunc([]string{"etcd_", "grpc_server_", "os_fd_", "go_", "process_", "promhttp_metric_handler_"},
			func(p string) bool { return strings.HasPrefix(n, p) }) {
			t.Errorf("%s is neither etcd's nor the registry's own", n)
		}
	}
	if after := metricNames(t); !slices.Equal(after, before) {
		t.Errorf("the default registry has changed from %v to %v", before, after)
	}
}

// metricNames returns the names of the default registry's families.
func metricNames(t *testing.T) (out []string) {
	t.Helper()
	all, err := prometheus.DefaultGatherer.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range all {
		out = append(out, f.GetName())
	}
	return out
}
