package tenant_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/tenant"
	"github.com/quorate/quorate/internal/leasemark"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// must and check panic on an error, so that the stack trace names the call.
func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 4*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func start(t *testing.T, apps ...node.App) *node.Node { return startWith(t, 0, apps...) }

// startWith gives the database a quota, unless that is 0.
func startWith(t *testing.T, database int64, apps ...node.App) *node.Node {
	return startOn(t, node.Config{DataDir: testenv.ShortDir(t), Apps: apps, EtcdConfig: func(c *embed.EtcdConfig) {
		c.UnsafeNoFsync = true
		if database != 0 {
			c.QuotaBackendBytes = database
		}
	}})
}

func startOn(t *testing.T, cfg node.Config) *node.Node {
	n := must(node.Start(t.Context(), cfg))
	t.Cleanup(func() { n.Close() })
	check(n.Ready(testContext(t)))
	return n
}

func dial(t *testing.T, target string) *grpc.ClientConn {
	conn := must(grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy()))
	t.Cleanup(func() { conn.Close() })
	return conn
}

func connect(t *testing.T, n *node.Node, app string) *grpc.ClientConn {
	return dial(t, "unix://"+filepath.Join(filepath.Dir(n.AppSocket(app)), "etcd.sock"))
}

// The layout of the stored keys must not change.
func TestStoredKeys(t *testing.T) {
	t.Parallel()
	ctx, n := testContext(t), start(t, node.App{Name: "shop"})
	conn := connect(t, n, "shop")
	lease := must(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})).ID
	must(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("/k")}))
	check(n.RevokeAppCertificates(ctx, "shop"))
	var got []string
	for _, kv := range must(n.Etcd().Get(ctx, "/quorate/", clientv3.WithPrefix())).Kvs {
		if strings.Contains(string(kv.Key), "/app/") {
			got = append(got, fmt.Sprintf("%s %v", kv.Key, kv.Lease == lease))
		}
	}
	want := []string{"/quorate/app/shop//k false", "/quorate/v1/app/shop/certs false", fmt.Sprintf("/quorate/v1/app/shop/lease/%x true", lease)}
	if !slices.Equal(got, want) {
		t.Errorf("stored: %q, want %q", got, want)
	}
}

// Calls that concern the whole cluster are refused or harmless, and etcd's own locks stay inside.
func TestOtherCalls(t *testing.T) {
	t.Parallel()
	ctx, n := testContext(t), start(t, node.App{Name: "a"}, node.App{Name: "b"})
	a, b := connect(t, n, "a"), connect(t, n, "b")
	served := []string{"MemberList", "Status", "Alarm", "AuthStatus", "Authenticate", "Defragment"}
	for _, service := range []grpc.ServiceDesc{pb.Cluster_ServiceDesc, pb.Maintenance_ServiceDesc, pb.Auth_ServiceDesc} {
		for _, m := range service.Methods {
			err := a.Invoke(ctx, "/"+service.ServiceName+"/"+m.MethodName, &pb.StatusRequest{}, &pb.AuthStatusResponse{})
			if refused := status.Code(err) == codes.PermissionDenied; refused == slices.Contains(served, m.MethodName) {
				t.Errorf("%s: %v", m.MethodName, err)
			}
		}
	}
	maintenance, kv := pb.NewMaintenanceClient(a), pb.NewKVClient(a)
	if _, err := maintenance.Alarm(ctx,
		&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("an alarm for all: %v", err)
	}
	if _, err := pb.NewLeaseClient(a).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 7, TTL: 60}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("a lease with a chosen ID: %v", err)
	}
	if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1600<<10)}); !errors.Is(err, rpctypes.ErrGRPCRequestTooLarge) {
		t.Errorf("a large value: %v", err)
	}

	old := must(kv.Put(ctx, &pb.PutRequest{Key: []byte("k")})).Header.Revision
	now := must(kv.Put(ctx, &pb.PutRequest{Key: []byte("k")})).Header.Revision
	began := time.Now()
	must(kv.Compact(ctx, &pb.CompactionRequest{Revision: now}))
	if _, err := n.Etcd().Get(ctx, "k", clientv3.WithRev(old)); err != nil && time.Since(began) < 20*time.Second {
		t.Errorf("an application has compacted the history of all: %v", err)
	}

	for _, conn := range []*grpc.ClientConn{a, b} { // neither waits for the other
		lease := must(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})).ID
		if key := must(v3lockpb.NewLockClient(conn).Lock(ctx,
			&v3lockpb.LockRequest{Name: []byte("l"), Lease: lease})).Key; string(key) != fmt.Sprintf("l/%x", lease) {
			t.Errorf("the lock's key is %q", key)
		}
		must(v3electionpb.NewElectionClient(conn).Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte("e"), Lease: lease}))
	}
	if got := must(n.Etcd().Get(ctx, "/quorate/app/b/", clientv3.WithPrefix())); got.Count != 2 {
		t.Errorf("b has %v", got.Kvs)
	}
}

// flood overwrites one key until the quota is exhausted, and returns the number of successful writes.
func flood(t *testing.T, ctx context.Context, kv pb.KVClient, r *pb.PutRequest, after func()) (written int) {
	for ; written < 200; written++ {
		if _, err := kv.Put(ctx, r); errors.Is(err, rpctypes.ErrGRPCNoSpace) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		after()
	}
	return written
}

// One application floods the store, and the others write.
func TestQuota(t *testing.T) {
	t.Parallel()
	const quota = 1 << 20
	ctx, n := testContext(t), start(t, node.App{Name: "flood", Quota: quota}, node.App{Name: "again", Quota: quota}, node.App{Name: "calm"})
	conn, calm := connect(t, n, "flood"), pb.NewKVClient(connect(t, n, "calm"))
	kv, large := pb.NewKVClient(conn), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 100<<10)}
	calmWrites := func() { must(calm.Put(ctx, &pb.PutRequest{Key: []byte("k")})) }

	notTaken := &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: large}}}}
	for range 20 {
		must(kv.Txn(ctx, notTaken)) // which costs nothing
	}
	if written := flood(t, ctx, kv, large, calmWrites); written < 10 || written > 30 { // more than 10 only if this takes a minute
		t.Fatalf("%d values of 100 KiB went into 1 MiB", written)
	}
	calmWrites()
	if alarms := must(pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{})).Alarms; len(alarms) != 1 {
		t.Errorf("alarms: %v", alarms)
	}
	if s := must(pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})); s.DbSizeQuota != quota || s.DbSizeInUse > quota || s.DbSizeInUse < 100<<10 {
		t.Errorf("status: %v", s)
	}
	for !slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return p.Code == "app-quota" }) {
		check(ctx.Err())
		time.Sleep(10 * time.Millisecond)
	}
	must(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("k")}))

	again := pb.NewKVClient(connect(t, n, "again"))
	must(again.Put(ctx, large))
	if written := flood(t, ctx, again, &pb.PutRequest{Key: []byte("k"), IgnoreValue: true}, func() {}); written > 30 {
		t.Errorf("the old value was written %d times more", written)
	}
}

// Whatever their quotas, applications leave a quarter of the database to the cluster.
func TestSpaceReservedForCluster(t *testing.T) {
	t.Parallel()
	ctx, n := testContext(t), startWith(t, 32<<20, node.App{Name: "a"})
	for i := range 780 { // small values in order, so that the file has few gaps
		must(n.Etcd().Put(ctx, fmt.Sprintf("%03d", i), strings.Repeat("x", 32<<10)))
	}
	for n.Status().Etcd.DBInUse < 24<<20 { // the database knows its size once it has committed
		check(ctx.Err())
		time.Sleep(10 * time.Millisecond)
	}
	if _, err := pb.NewKVClient(connect(t, n, "a")).Put(ctx, &pb.PutRequest{Key: []byte("k")}); !errors.Is(err, rpctypes.ErrGRPCNoSpace) {
		t.Errorf("a write of the application: %v", err)
	}
}

// A snapshot that would take the disk's reserve is refused, and leaves no file.
func TestSnapshotWithoutDiskSpace(t *testing.T) {
	dir := t.TempDir()
	ns := must(tenant.New(tenant.Config{
		Name: "shop", Quota: 1 << 20, Store: start(t).Etcd().ActiveConnection(), Log: slog.New(slog.DiscardHandler),
		MemberID: func() uint64 { return 1 },
		Scratch:  func() (*os.File, error) { return os.CreateTemp(dir, "") }, KeepFree: 1 << 60,
	}))
	defer ns.Close()
	in := must(pb.NewMaintenanceClient(ns.Client().ActiveConnection()).Snapshot(testContext(t), &pb.SnapshotRequest{}))
	if _, err := in.Recv(); err == nil || !strings.Contains(err.Error(), "not enough space for a snapshot") {
		t.Errorf("the snapshot returned %v", err)
	}
	if left := must(os.ReadDir(dir)); len(left) > 0 {
		t.Errorf("files are left: %v", left)
	}
}

// An application can shorten its own leases, and no others.
func TestLeaseMarks(t *testing.T) {
	t.Parallel()
	ctx, n := testContext(t), start(t, node.App{Name: "shop"})
	conn := connect(t, n, "shop")
	mark := func(m leasemark.Mark, on int64) error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(m.Key()), Value: []byte(m.Value()), Lease: on})
		return err
	}
	own := leasemark.Mark{Lease: must(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})).ID, TTL: time.Hour}
	foreign := leasemark.Mark{Lease: int64(must(n.Etcd().Grant(ctx, 3600)).ID), TTL: time.Hour}
	check(mark(own, own.Lease))
	check(mark(foreign, own.Lease)) // an ordinary key of the application
	if err := mark(foreign, foreign.Lease); status.Code(err) != codes.NotFound {
		t.Errorf("a mark on the lease of another: %v", err)
	}
	if kvs := must(n.Etcd().Get(ctx, leasemark.Root, clientv3.WithPrefix())).Kvs; len(kvs) != 1 || kvs[0].Lease != own.Lease {
		t.Errorf("the marks are %v", kvs)
	}
}
