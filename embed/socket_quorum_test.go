package embed_test

import (
	"context"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// After a power failure one of three machines is back. Its socket serves local reads, and explains why other requests
// wait. Once a second machine is back, everything works again.
func TestSocketWithoutQuorum(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cfgs := map[string]embed.Config{}
	ms := startCluster(t, 3, func(c *embed.Config) {
		c.Socket = filepath.Join(testenv.ShortDir(t), "s")
		cfgs[c.Name] = *c
	})
	if _, err := ms[0].Client().Put(t.Context(), "k", "v"); err != nil {
		t.Fatal(err)
	}
	eventually(t, "all have the key", func() bool {
		for _, m := range ms {
			if r, err := m.Client().Get(t.Context(), "k", clientv3.WithSerializable()); err != nil || len(r.Kvs) != 1 {
				return false
			}
		}
		return true
	})
	for _, m := range ms {
		m.Abandon(t.Context())
	}
	alone := start(t, cfgs["m0"])
	c := dial(t, cfgs["m0"].Socket)
	for what, read := range map[string]func(context.Context) error{
		"a read of its own copy": func(ctx context.Context) error {
			r, err := c.Get(ctx, "k", clientv3.WithSerializable())
			if err == nil && (len(r.Kvs) != 1 || string(r.Kvs[0].Value) != "v") {
				t.Errorf("the local replica has %v", r.Kvs)
			}
			return err
		},
		"a transaction that reads its own copy": func(ctx context.Context) error {
			_, err := c.Txn(ctx).Then(clientv3.OpGet("k", clientv3.WithSerializable())).Commit()
			return err
		},
		"status": func(ctx context.Context) error { _, err := c.Status(ctx, c.Endpoints()[0]); return err },
		"a snapshot": func(ctx context.Context) error {
			r, err := c.Snapshot(ctx)
			if err == nil {
				_, err = io.Copy(io.Discard, r)
			}
			return err
		},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		if err := read(ctx); err != nil {
			t.Errorf("%s: %v", what, err)
		}
		cancel()
	}
	health := healthpb.NewHealthClient(c.ActiveConnection())
	if h, err := health.Check(t.Context(), &healthpb.HealthCheckRequest{}); err != nil || h.Status != healthpb.HealthCheckResponse_NOT_SERVING {
		t.Errorf("without a quorum its health is %v, %v", h, err)
	}
	var refused sync.WaitGroup
	for what, call := range map[string]func(context.Context) error{
		"a read":   func(ctx context.Context) error { _, err := c.Get(ctx, "k"); return err },
		"a write":  func(ctx context.Context) error { _, err := c.Put(ctx, "k", "w"); return err },
		"a lease":  func(ctx context.Context) error { _, err := c.Grant(ctx, 10); return err },
		"members":  func(ctx context.Context) error { _, err := c.MemberList(ctx); return err },
		"an alarm": func(ctx context.Context) error { _, err := c.AlarmList(ctx); return err },
	} {
		refused.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second) // the error is returned when a quarter is left
			defer cancel()
			if err := call(ctx); err == nil || !strings.Contains(err.Error(), "no quorum since it started") {
				t.Errorf("%s without a quorum: %v", what, err)
			}
		})
	}
	refused.Wait()
	waits := make(chan error, 1)
	go func() { _, err := c.Put(t.Context(), "k", "x"); waits <- err }()
	start(t, cfgs["m1"])
	waitFor(t, "a quorum", alone.Ready())
	if err := <-waits; err != nil {
		t.Error("a write that waited for the quorum:", err)
	}
	if h, err := health.Check(t.Context(), &healthpb.HealthCheckRequest{}); err != nil || h.Status != healthpb.HealthCheckResponse_SERVING {
		t.Errorf("with a quorum its health is %v, %v", h, err)
	}
}
