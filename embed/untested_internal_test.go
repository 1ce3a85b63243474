package embed

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
	"github.com/quorate/quorate/internal/listen"
)

// Start rejects an etcd that lacks a field on which locks depend. Other missing fields are reported in the status.
func TestUntestedEtcd(t *testing.T) {
	t.Parallel()
	if version.Version != etcdpatch.TestedVersion {
		t.Errorf("the tests run with etcd %s, but messages recommend %s", version.Version, etcdpatch.TestedVersion)
	}
	port, release, err := listen.ReservePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	// All starts share the directory and the port, so a refused one must have freed them.
	cfg := Config{
		Name: "a", Dir: t.TempDir(), PeerURL: fmt.Sprint("http://127.0.0.1:", port),
		Tick: 10 * time.Millisecond, Election: 100 * time.Millisecond, NoFsync: true, MinFreeBytes: -1,
	}
	for _, c := range []struct {
		field string
		drop  func(*etcdpatch.Private)
		risky bool
	}{
		{"Node", func(p *etcdpatch.Private) { p.Raft = nil }, true},
		{"lessor", func(p *etcdpatch.Private) { p.Lessor = nil }, true},
		{"expiredC", func(p *etcdpatch.Private) { p.Expired = nil }, true},
		{"fp", func(p *etcdpatch.Private) { p.Segments = nil }, false},
	} {
		lacking := func(srv *etcdserver.EtcdServer) (etcdpatch.Private, []string) {
			p, _ := etcdpatch.Read(srv)
			c.drop(&p)
			return p, []string{c.field}
		}
		cfg.AllowUntestedEtcd = false
		if c.risky {
			m, err := startWith(t.Context(), cfg, lacking)
			if err == nil {
				m.Stop(context.Background())
				t.Fatalf("the member starts without %s", c.field)
			}
			if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), c.field) || !strings.Contains(err.Error(), "@v"+etcdpatch.TestedVersion) {
				t.Errorf("without %s: %v", c.field, err)
			}
			cfg.AllowUntestedEtcd = true
		}
		m, err := startWith(t.Context(), cfg, lacking)
		if err != nil {
			t.Fatalf("without %s: %v", c.field, err)
		}
		if u := m.Status().Untested; u == nil || u.Missing[0] != c.field || u.LocksAtRisk != c.risky {
			t.Errorf("without %s, Untested is %+v", c.field, u)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		select {
		case <-m.Ready():
		case <-ctx.Done():
		}
		if _, err := m.Client().Get(ctx, "k"); err != nil {
			t.Errorf("without %s: %v", c.field, err)
		}
		cancel()
		if err := m.Stop(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
}
