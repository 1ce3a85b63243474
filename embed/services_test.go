package embed_test

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/testenv"
)

// The free space guard also covers etcd's lock and election services, which write internally.
func TestGuardOfServices(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	cfg.Socket, cfg.MinFreeBytes = filepath.Join(t.TempDir(), "s"), 1<<60
	startReady(t, cfg)
	conn := dial(t, cfg.Socket).ActiveConnection()
	locks, elections := v3lockpb.NewLockClient(conn), v3electionpb.NewElectionClient(conn)
	_, lock := locks.Lock(t.Context(), &v3lockpb.LockRequest{Name: []byte("a")})
	_, campaign := elections.Campaign(t.Context(), &v3electionpb.CampaignRequest{Name: []byte("b")})
	_, proclaim := elections.Proclaim(t.Context(), &v3electionpb.ProclaimRequest{Leader: &v3electionpb.LeaderKey{}})
	for what, err := range map[string]error{"lock": lock, "campaign": campaign, "proclaim": proclaim} {
		if status.Code(err) != codes.ResourceExhausted {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// etcd's services other than KV and Watch are available in process too.
func TestServicesInProcess(t *testing.T) {
	t.Parallel()
	rt := router.New()
	t.Cleanup(rt.Close)
	m := startReady(t, fastConfig(t))
	rt.Put(m)
	for who, c := range map[string]*clientv3.Client{"the member's client": m.Client(), "the seat's client": rt.Client()} {
		for call, do := range map[string]func(context.Context) error{
			"members":    func(ctx context.Context) error { _, err := c.MemberList(ctx); return err },
			"alarms":     func(ctx context.Context) error { _, err := c.AlarmList(ctx); return err },
			"status":     func(ctx context.Context) error { _, err := c.Status(ctx, ""); return err },
			"disarm":     func(ctx context.Context) error { _, err := c.AlarmDisarm(ctx, &clientv3.AlarmMember{}); return err },
			"leases":     func(ctx context.Context) error { _, err := c.Leases(ctx); return err },
			"leader":     func(ctx context.Context) error { _, err := c.MoveLeader(ctx, m.Status().ID); return err },
			"hash":       func(ctx context.Context) error { _, err := c.HashKV(ctx, "", 0); return err },
			"defragment": func(ctx context.Context) error { _, err := c.Defragment(ctx, ""); return err },
			"auth":       func(ctx context.Context) error { _, err := c.AuthStatus(ctx); return err },
			"users":      func(ctx context.Context) error { _, err := c.UserList(ctx); return err },
			"snapshot": func(ctx context.Context) error {
				r, err := c.SnapshotWithVersion(ctx)
				if err != nil {
					return err
				}
				if n, err := io.Copy(io.Discard, r.Snapshot); err != nil || n < 16<<10 {
					return fmt.Errorf("%d bytes: %w", n, err)
				}
				return nil
			},
		} {
			if err := do(t.Context()); err != nil {
				t.Errorf("%s: %s: %v", who, call, err)
			}
		}
	}
}

// gRPC's health service behaves the same in process and on the socket.
func TestHealthService(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	cfg.Socket = filepath.Join(testenv.ShortDir(t), "s")
	rt := router.New()
	t.Cleanup(rt.Close)
	m := startReady(t, cfg)
	rt.Put(m)
	for who, c := range map[string]*clientv3.Client{
		"the member's client": m.Client(),
		"the seat's client":   rt.Client(),
		"the socket":          dial(t, cfg.Socket),
	} {
		health := healthpb.NewHealthClient(c.ActiveConnection())
		eventually(t, who+": it serves", func() bool {
			h, err := health.Check(t.Context(), &healthpb.HealthCheckRequest{})
			return err == nil && h.Status == healthpb.HealthCheckResponse_SERVING
		})
		if _, err := health.Check(t.Context(), &healthpb.HealthCheckRequest{Service: "other"}); status.Code(err) != codes.NotFound {
			t.Errorf("%s: unknown service: %v", who, err)
		}
		w, err := health.Watch(t.Context(), &healthpb.HealthCheckRequest{})
		if err != nil {
			t.Fatalf("%s: watch: %v", who, err)
		}
		if h, err := w.Recv(); err != nil || h.Status != healthpb.HealthCheckResponse_SERVING {
			t.Errorf("%s: watch response: %v, %v", who, h, err)
		}
	}
}

// An unread snapshot does not block Stop.
func TestStopWhileSnapshotIsRead(t *testing.T) {
	t.Parallel()
	m := startReady(t, fastConfig(t))
	r, err := m.Client().SnapshotWithVersion(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	stop(t, m)
	if _, err := io.Copy(io.Discard, r.Snapshot); err == nil {
		t.Error("the snapshot was read completely after Stop")
	}
}
