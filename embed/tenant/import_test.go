package tenant_test

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	etcd "go.etcd.io/etcd/server/v3/embed"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/embed/etcdfile"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

func importConfig(t *testing.T) node.Config {
	return node.Config{DataDir: filepath.Join(testenv.ShortDir(t), "new"), Apps: []node.App{{Name: "patroni"}}}
}

// dumpKeys returns the keys at a revision, or etcd's error.
func dumpKeys(ctx context.Context, conn *grpc.ClientConn, at int64) string {
	resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: at})
	return fmt.Sprint(resp.GetKvs(), err)
}

func leasesOf(ctx context.Context, conn *grpc.ClientConn) (all []string) {
	for _, l := range must(pb.NewLeaseClient(conn).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})).Leases {
		resp := must(pb.NewLeaseClient(conn).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: l.ID, Keys: true}))
		slices.SortFunc(resp.Keys, slices.Compare)
		all = append(all, fmt.Sprintf("%x %d %q", l.ID, resp.GrantedTTL, resp.Keys))
	}
	slices.Sort(all)
	return all
}

func saveSnapshot(t *testing.T, ctx context.Context, conn *grpc.ClientConn) string {
	var file []byte
	for in := must(pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})); ; {
		resp, err := in.Recv()
		if errors.Is(err, io.EOF) {
			path := filepath.Join(t.TempDir(), "snapshot.db")
			check(os.WriteFile(path, file, 0o600))
			return path
		}
		file = append(file, must(resp, err).Blob...)
	}
}

func wantRefusal(t *testing.T, code string, _ node.Restored, err error) {
	t.Helper()
	if p, ok := errors.AsType[*node.Error](err); !ok || p.Code != code {
		t.Errorf("want %s, got %v", code, err)
	}
}

// A stock etcd's data is imported after random calls, and the application returns the same keys at every revision. The
// database file is stale, so half of the calls are only in the WAL. A snapshot then exports the data again.
func TestImportAndBack(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx, old := testContext(t), t.TempDir()
	db := filepath.Join(old, "member", "snap", "db")
	conn, stop := startStockIn(t, old, nil)
	stock, calls := &side{conn: conn, leases: map[int64]int64{3: 333}}, requestGenerator{rand.New(rand.NewPCG(3, 3))}
	stock.grant(ctx, 1)
	stock.grant(ctx, 2)
	var early []byte
	for i := range 600 {
		r := calls.next()
		if _, err := stock.call(ctx, r); err == nil {
			if revoke, ok := r.(*pb.LeaseRevokeRequest); ok {
				stock.grant(ctx, revoke.ID)
			}
		}
		if i == 300 {
			must(pb.NewKVClient(conn).Compact(ctx, &pb.CompactionRequest{Revision: 20, Physical: true}))
			early = must(os.ReadFile(saveSnapshot(t, ctx, conn)))
		}
	}
	last := must(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("leased"), Lease: stock.leases[1]})).Header.Revision
	var dumps []string
	for at := range last {
		dumps = append(dumps, dumpKeys(ctx, conn, at+1))
	}
	leases, cfg := leasesOf(ctx, conn), importConfig(t)
	stop()
	check(os.WriteFile(db, early[:len(early)-32], 0o600))
	restored := must(node.Restore(ctx, cfg, old, node.RestoreOptions{App: "patroni"}))
	if in := restored.Imported; in.Revision != last || in.Leases != 2 || in.Replayed < 100 || in.Index < 300 || len(in.Notes) > 0 || last < 100 {
		t.Errorf("imported %+v, and the last revision is %d", in, last)
	}
	if string(must(os.ReadFile(db))) != string(early[:len(early)-32]) {
		t.Error("the old database was changed")
	}

	n := startOn(t, cfg)
	app := connect(t, n, "patroni")
	for at, want := range dumps {
		if got := dumpKeys(ctx, app, int64(at+1)); got != want {
			t.Fatalf("at revision %d:\napplication: %s\nstock etcd:  %s", at+1, got, want)
		}
	}
	if got := leasesOf(ctx, app); !slices.Equal(got, leases) {
		t.Errorf("leases %q, want %q", got, leases)
	}
	if info := must(n.Apps(ctx))[0]; info.Keys != restored.Imported.Keys || info.Bytes != restored.Imported.Bytes {
		t.Errorf("the node counts %+v, the import %+v", info, restored.Imported)
	}

	foreign := must(n.Etcd().Grant(ctx, 3600)).ID
	for _, key := range neighbours {
		must(n.Etcd().Put(ctx, key, "neighbour", clientv3.WithLease(foreign)))
	}
	file, back := saveSnapshot(t, ctx, app), t.TempDir()
	saved := must(os.ReadFile(file))
	if strings.Contains(string(saved), "neighbour") {
		t.Error("the snapshot has a neighbour's key")
	}
	conn, _ = startStockIn(t, back, func(*etcd.Config) {
		check(os.MkdirAll(filepath.Join(back, "member", "snap"), 0o700))
		check(os.WriteFile(filepath.Join(back, "member", "snap", "db"), saved[:len(saved)-32], 0o600))
	})
	if got, want := dumpKeys(ctx, conn, 0)+fmt.Sprint(leasesOf(ctx, conn)), dumps[last-1]+fmt.Sprint(leases); got != want {
		t.Errorf("a stock etcd on the snapshot has %s, want %s", got, want)
	}
	restored, err := n.Restore(ctx, file)
	wantRefusal(t, "snapshot-app", restored, err)
	restored, err = n.Restore(ctx, file, node.RestoreOptions{App: "patroni"})
	wantRefusal(t, "import-node", restored, err)
	restored, err = node.Remote{Socket: n.Socket()}.Restore(ctx, file, node.RestoreOptions{App: "patroni"})
	wantRefusal(t, "import-node", restored, err)
	restored, err = node.Remote{Socket: n.Socket()}.RestoreFrom(ctx, strings.NewReader(string(saved)), node.RestoreOptions{App: "patroni"})
	wantRefusal(t, "import-node", restored, err)

	// A snapshot may be old, so it is treated as a restore.
	cfg = importConfig(t)
	if restored := must(node.Restore(ctx, cfg, file, node.RestoreOptions{App: "patroni", DryRun: true})); restored.Wait.Seconds() != 3600 {
		t.Errorf("the import of a snapshot would wait for %v", restored.Wait)
	}
	must(node.Restore(ctx, cfg, file, node.RestoreOptions{App: "patroni", NoWait: true}))
	app = connect(t, startOn(t, cfg), "patroni")
	got := must(pb.NewKVClient(app).Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}))
	want := slices.DeleteFunc(must(pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})).Kvs,
		func(kv *mvccpb.KeyValue) bool { return kv.Lease != 0 })
	if fmt.Sprint(got.Kvs) != fmt.Sprint(want) || got.Header.Revision < 1<<40 || len(leasesOf(ctx, app)) > 0 {
		t.Errorf("from a snapshot: %v, want %v", got, want)
	}
}

// unpack returns a directory with what testdata/record.sh has recorded.
func unpack(t *testing.T, file string) string {
	dir, f := t.TempDir(), must(os.Open(file))
	defer f.Close()
	for in := tar.NewReader(must(gzip.NewReader(f))); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		if path := filepath.Join(dir, must(h, err).Name); h.Typeflag == tar.TypeReg {
			check(os.MkdirAll(filepath.Dir(path), 0o700))
			check(os.WriteFile(path, must(io.ReadAll(in)), 0o600))
		}
	}
}

// The data of older etcd versions is readable after a kill. A write that was denied is not replayed.
func TestReadOlderEtcds(t *testing.T) {
	t.Parallel()
	files := must(filepath.Glob("testdata/etcd-*.tar.gz"))
	if len(files) < 4 {
		t.Errorf("only %q", files)
	}
	for _, file := range files {
		dir := unpack(t, file)
		var want struct{ Kvs []*mvccpb.KeyValue }
		check(json.Unmarshal(must(os.ReadFile(filepath.Join(dir, "answer.json"))), &want))
		for name, keys := range map[string]int{"data": 3, "data/member/snap/db": 3, "snapshot.db": 2} {
			err := etcdfile.Read(t.Context(), etcdfile.Source{Path: filepath.Join(dir, name), Scratch: dir}, func(d *etcdfile.Data) error {
				live := map[string]*mvccpb.KeyValue{}
				check(d.Changes(t.Context(), func(c etcdfile.Change) error {
					live[string(c.KV.Key)] = c.KV
					if c.Deleted {
						delete(live, string(c.KV.Key))
					}
					return nil
				}))
				differs := slices.ContainsFunc(want.Kvs, func(kv *mvccpb.KeyValue) bool { return !proto.Equal(kv, live[string(kv.Key)]) })
				if len(live) != keys || len(must(d.Leases())) != keys-1 || differs != d.Snapshot || d.Users == d.Snapshot || d.Followed {
					t.Errorf("%s, %s: %+v has %v", file, name, d, live)
				}
				return nil
			})
			if err != nil {
				t.Errorf("%s, %s: %v", file, name, err)
			}
		}
	}
}

// An import that could lose writes, leave two live stores or drop access control fails and leaves no data.
func TestImportRefused(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := testContext(t)
	cfg := importConfig(t)
	old := t.TempDir()
	walDir := filepath.Join(t.TempDir(), "log")
	o := node.RestoreOptions{App: "patroni", EtcdWALDir: walDir}
	try := func(code string, cfg node.Config, from string, o node.RestoreOptions) {
		t.Helper()
		restored, err := node.Restore(ctx, cfg, from, o)
		wantRefusal(t, code, restored, err)
		if left, _ := filepath.Glob(filepath.Join(cfg.DataDir, "etcd*")); len(left) > 0 {
			t.Fatalf("%s leaves %q", code, left)
		}
	}
	port, release, err := listen.ReservePorts(1) // nobody else takes it once it is closed
	check(err)
	defer release()
	member := must(net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)))
	defer member.Close()
	configure := func(c *etcd.Config) {
		c.WalDir, c.AdvertisePeerUrls = walDir, []url.URL{{Scheme: "http", Host: member.Addr().String()}}
		c.InitialCluster = c.InitialClusterFromName(c.Name)
	}
	conn, stop := startStockIn(t, old, configure)
	must(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 100<<10)}))
	try("import-running", cfg, old, o)
	stop()
	try("import-running", cfg, old, o)
	member.Close()
	other := filepath.Join(unpack(t, "testdata/etcd-3.5.tar.gz"), "data")
	try("import-log", cfg, old, node.RestoreOptions{App: "patroni"})
	try("import-log", cfg, old, node.RestoreOptions{App: "patroni", EtcdWALDir: filepath.Join(other, "member", "wal")})
	try("app-unknown", cfg, old, node.RestoreOptions{App: "patorni", EtcdWALDir: walDir})
	try("import-large", node.Config{DataDir: cfg.DataDir, Apps: []node.App{{Name: "patroni", Quota: 64 << 10}}}, old, o)
	try("import-source", cfg, filepath.Dir(other), o)
	try("import-users", cfg, other, node.RestoreOptions{App: "patroni"})
	must(node.Restore(ctx, cfg, other, node.RestoreOptions{App: "patroni", WithoutUsers: true}))
	restored, err := node.Restore(ctx, cfg, old, o)
	wantRefusal(t, "import-data", restored, err)

	cfg.Apps[0].Name = "patorni"
	if _, err := node.Start(ctx, cfg); !errors.Is(err, node.ErrConfig) {
		t.Errorf("a start without the application: %v", err)
	}
	check(os.Remove(filepath.Join(other, "member", "snap", "db")))
	try("import-version", importConfig(t), other, o)

	old = t.TempDir()
	conn, stop = startStockIn(t, old, nil)
	must(pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT, MemberID: 1}))
	stop()
	try("import-corrupt", importConfig(t), old, node.RestoreOptions{App: "patroni"})
}

// An import that is interrupted before its commit leaves no data. After the commit, it leaves all of it.
func TestImportInterrupted(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx, from := testContext(t), filepath.Join(unpack(t, "testdata/etcd-3.4.tar.gz"), "data")
	o := node.RestoreOptions{App: "patroni", WithoutUsers: true}
	for _, committed := range []bool{false, true} {
		cfg := importConfig(t)
		must(node.Restore(ctx, cfg, from, o))
		next := filepath.Join(cfg.DataDir, "etcd.next")
		check(os.Rename(filepath.Join(cfg.DataDir, "etcd"), next))
		var state struct {
			Cluster string `json:"etcd_cluster"`
		}
		check(json.Unmarshal(must(os.ReadFile(filepath.Join(cfg.DataDir, "state.json"))), &state))
		check(os.WriteFile(filepath.Join(next, "restored.json"),
			fmt.Appendf(nil, `{"format":1,"etcd_cluster":%q}`, strings.TrimLeft(state.Cluster, "0")), 0o600))
		if !committed {
			check(os.Remove(filepath.Join(cfg.DataDir, "state.json")))
			must(node.Restore(ctx, cfg, from, o))
		}
		if info := must(startOn(t, cfg).Apps(ctx))[0]; info.Keys != 3 || info.Leases != 2 {
			t.Errorf("committed %v: %+v", committed, info)
		}
	}
}
