package embed_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/testenv"
)

// startWithoutTimer starts a member without etcd's periodic backend commit. It returns once the startup entries are
// committed.
func startWithoutTimer(t *testing.T, c embed.Config) *embed.Member {
	c.EtcdConfig = func(e *embed.EtcdConfig) { e.BackendBatchInterval = time.Hour }
	m := startReady(t, c)
	eventually(t, "the cluster has a version", func() bool { return databaseHas(c, "clusterVersion") })
	putValue(t, m, "the start is over", strings.Repeat("x", 300<<10))
	eventually(t, "the start is committed", func() bool { return databaseHas(c, "the start is over") })
	return m
}

func putValue(t *testing.T, m *embed.Member, key, value string) {
	t.Helper()
	if _, err := m.Client().Put(t.Context(), key, value); err != nil {
		t.Fatal(err)
	}
}

func databaseHas(c embed.Config, text string) bool {
	file, _ := os.ReadFile(memberdir.Dir{Data: c.Dir}.DB())
	return bytes.Contains(file, []byte(text))
}

// A small write reaches only the WAL. A member that starts on these files serves it immediately, without a leader.
func TestSmallWriteWaitsInLog(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := fastConfig(t)
	m := startWithoutTimer(t, c)
	crashed := c
	crashed.Dir = filepath.Join(t.TempDir(), "crashed")
	crashed.Tick = time.Second
	crashed.Election = 10 * time.Second
	var value string
	for try := 0; try == 0 || databaseHas(crashed, value); try++ { // etcd itself commits a few times after its start
		if try == 5 {
			t.Fatal("each small write is committed")
		}
		value = fmt.Sprint("small write ", try)
		putValue(t, m, "k", value)
		eventually(t, "the WAL marks all entries as committed", func() bool {
			time.Sleep(500 * time.Millisecond) // a copy is costly
			if os.RemoveAll(crashed.Dir) != nil || os.CopyFS(crashed.Dir, os.DirFS(c.Dir)) != nil {
				return false
			}
			found, err := embed.Inspect(crashed)
			return err == nil && found.Committed == found.LastIndex
		})
	}
	stop(t, m)
	got, err := start(t, crashed).Client().Get(t.Context(), "k", clientv3.WithSerializable())
	if err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value {
		t.Errorf("after the crash: %v, %v", got, err)
	}
}

func TestWorkIsCommitted(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, tt := range []struct {
		name, key string
		size      int
		quota     int64
	}{
		{name: "bytes", key: "k", size: 300 << 10},
		{name: "quota", key: "k", quota: 32 << 20},
		{name: "members", key: "/quorate/v1/members/k"},
		{name: "revocation", key: "/quorate/v1/app/shop/certs"},
		{name: "secret", key: "/quorate/v1/set/smtp/secret"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := fastConfig(t)
			c.QuotaBytes = tt.quota
			m := startWithoutTimer(t, c)
			for i := range 4 { // more than etcd's start and the first compaction would commit
				value := fmt.Sprint("write number ", i)
				putValue(t, m, tt.key, value+strings.Repeat("x", tt.size))
				eventually(t, "the database has the write", func() bool { return databaseHas(c, value) })
			}
		})
	}
}

// A restart does not load old large writes into memory.
func TestRestartLoadsLittleLog(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := fastConfig(t)
	m := startReady(t, c)
	for range 33 {
		putValue(t, m, "large", strings.Repeat("x", 1<<20))
	}
	eventually(t, "raft has saved a snapshot", func() bool {
		time.Sleep(50 * time.Millisecond) // too few entries for a snapshot of etcd's own
		putValue(t, m, "small", "")
		saved, _ := filepath.Glob(filepath.Join(c.Dir, "member", "snap", "*.snap"))
		return len(saved) > 0
	})
	stop(t, m)
	m = startReady(t, c)
	if size := m.LogSize(); size > 2<<20 {
		t.Errorf("the start has loaded %d bytes of the log", size)
	}
	if got, err := m.Client().Get(t.Context(), "large"); err != nil || got.Kvs[0].Version != 33 {
		t.Errorf("writes are lost: %v", err)
	}
}

// A voter that is killed just after it has admitted a learner knows of that learner before its next start.
func TestInspectFindsLearnerInLog(t *testing.T) {
	t.Parallel()
	c := fastConfig(t)
	governed(&c)
	stop(t, startReady(t, c))
	database := memberdir.Dir{Data: c.Dir}.DB()
	before, err := os.ReadFile(database)
	if err != nil {
		t.Fatal(err)
	}
	m := startReady(t, c)
	if err := m.Admit(t.Context(), embed.MemberInfo{ID: 7, Name: "partner", PeerURLs: []string{"http://127.0.0.1:1"}}); err != nil {
		t.Fatal(err)
	}
	stop(t, m)
	if err := os.WriteFile(database, before, 0o600); err != nil { // as if the kill had come before the commit
		t.Fatal(err)
	}
	found, err := embed.Inspect(c)
	if err != nil || len(found.Members) != 2 || found.Members[1] != (memberdir.Listed{ID: 7, Name: "partner", Learner: true}) {
		t.Errorf("the members are %v, %v", found.Members, err)
	}
}
