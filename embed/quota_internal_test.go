package embed

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestCommonQuota(t *testing.T) {
	const own = 2 << 30
	for _, c := range []struct {
		members int
		quotas  string
		want    int64
	}{
		{1, "", own},
		{1, "gone 536870912\n", own},
		{3, "", defaultQuota},
		{3, "a 2147483648\nb 1073741824\nc 4294967296\n", 1 << 30},
		{2, "a 4294967296\nb 4294967296\n", own},
		{2, "a 2147483648\nb\n", defaultQuota},
	} {
		if got := commonQuota(own, c.members, c.quotas); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}

// Only a quota that was lowered below the data is refused. A file that has filled its quota opens as before.
func TestQuotaLowered(t *testing.T) {
	c := Config{Dir: t.TempDir()}
	db := c.dir().DB()
	if err := errors.Join(os.MkdirAll(filepath.Dir(db), 0o700), os.WriteFile(db, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		file, quota int64
		refused     bool
	}{
		{520 << 20, defaultQuota, false},
		{520 << 20, 1 << 30, false},
		{1 << 30, 1 << 30, false},
		{1 << 30, defaultQuota, true},
		{100 << 20, defaultQuota, false},
		{520 << 20, defaultQuota, false},
	} {
		if err := os.Truncate(db, step.file); err != nil {
			t.Fatal(err)
		}
		c.QuotaBytes = step.quota
		if err := checkAndSaveQuota(c); errors.Is(err, ErrConfig) != step.refused {
			t.Errorf("step %d, %+v: %v", i, step, err)
		}
	}
}

func TestCompactionStaysBelowQuota(t *testing.T) {
	const quota = 24 << 20
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		m, err := StartVirtual(ctx, Config{Name: "v", Dir: dir, QuotaBytes: quota})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Stop(ctx)
		<-m.Ready()
		for i := range 600 {
			if _, err := m.Client().Put(ctx, fmt.Sprint(i%2, "/", i), strings.Repeat("x", 30_000)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(3 * time.Second)
		deleted, err := m.Client().Delete(ctx, "1/", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := m.Client().Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
			t.Fatal(err)
		}
		if size := m.srv.Backend().Size(); size >= quota {
			t.Errorf("the file has grown to %d MiB", size>>20)
		}
	})
}
