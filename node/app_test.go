package node_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// must panics on an error, so that the stack trace names the call.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func appEtcd(t *testing.T, cfg clientv3.Config) *clientv3.Client {
	cfg.Logger = zap.NewNop()
	c := must(clientv3.New(cfg))
	t.Cleanup(func() { c.Close() })
	return c
}

// appRequestText returns the status and the body of a response. headers are names and values.
func appRequestText(ctx context.Context, transport *http.Transport, method, url, body string, headers ...string) (string, error) {
	r := must(http.NewRequestWithContext(ctx, method, url, strings.NewReader(body)))
	for h := range slices.Chunk(headers, 2) {
		r.Header.Set(h[0], h[1])
		if h[0] == "Host" {
			r.Host = h[1]
		}
	}
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return fmt.Sprintf("%d %s", resp.StatusCode, text), err
}

// Two applications and the node can hold same-named locks concurrently. Within an application the lock is exclusive.
func TestAppsAreIsolated(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	n := start(t, node.Config{Apps: []node.App{{Name: "shop"}, {Name: "shop-2"}}})
	ctx := testContext(t, time.Minute)
	own := must(n.Mutex("nightly").Lock(ctx))
	defer own.Release(ctx)
	shop, other := must(node.Dial(ctx, n.AppSocket("shop"))), must(node.Dial(ctx, n.AppSocket("shop-2")))
	defer shop.Close(ctx)
	defer other.Close(ctx)
	must(shop.Mutex("nightly").Lock(ctx))
	byHTTP := call(t, n.AppSocket("shop-2"), "/v1/locks/nightly")
	if l := byHTTP.until("held"); l.Until <= l.From {
		t.Errorf("held: %+v", l)
	}
	if _, err := other.Mutex("nightly").TryLock(ctx); !errors.Is(err, recipes.ErrLocked) {
		t.Errorf("the lock of an HTTP caller of the same application: %v", err)
	}
	byHTTP.conn.Close()
	must(other.Mutex("nightly").Lock(ctx))

	socket := web.UnixTransport(n.AppSocket("shop"))
	for _, route := range []string{"GET /v1/events", "GET /v1/members", "POST /v1/members/leave", "GET /v1/snapshot", "POST /v1/snapshots", "POST /v1/restore",
		"GET /metrics", "GET /v1/apps", "POST /v1/apps/certificate", "POST /v1/pairing/invite", "POST /v1/secret"} {
		method, path, _ := strings.Cut(route, " ")
		if got := must(appRequestText(ctx, socket, method, "http://node"+path, "")); !strings.HasPrefix(got, "403 ") {
			t.Errorf("%s: %s", route, got)
		}
	}
	if got := must(appRequestText(ctx, socket, "GET", "http://node/v1/status", "")); !strings.Contains(got, `"quorum": true`) ||
		strings.Contains(got, "127.0.0.1") {
		t.Errorf("the status: %s", got)
	}

	// The administrator's view.
	remote := node.Remote{Socket: n.Socket()}
	must(n.Etcd().Put(ctx, "/quorate/app/elsewhere/k", "v"))
	all := must(remote.Apps(ctx))
	// A grant that was answered too late leaves an empty lease, which expires.
	eventually(t, "the shop has one lease", n, func() bool { return must(remote.Apps(ctx))[1].Leases == 1 })
	if len(all) != 3 || all[0].Name != "elsewhere" || all[0].Socket != "" || all[1].Keys == 0 || all[1].Quota != 64<<20 {
		t.Errorf("the applications: %+v", all)
	}
	for _, name := range []string{"shop", "shpo", "", "shop/"} {
		if err := remote.RemoveApp(ctx, name); !errors.Is(err, node.ErrApp) {
			t.Errorf("remove %q: %v", name, err)
		}
	}
	if err := errors.Join(remote.RemoveApp(ctx, "elsewhere"), remote.RemoveApp(ctx, "shop", node.RemoveAppOptions{Force: true})); err != nil {
		t.Error(err)
	}
	if all := must(n.Apps(ctx)); len(all) != 2 || all[0].Keys != 0 || all[1].Keys == 0 {
		t.Errorf("after the removal: %+v", all)
	}
}

// The loopback port serves gRPC, etcd's JSON gateway and the node's routes, but not to web pages. It opens once it is
// free, and an application's leases survive a node restart.
func TestAppPort(t *testing.T) {
	t.Parallel()
	port := reservePorts(t, 1)
	at := "127.0.0.1:" + strconv.Itoa(port)
	taken := must(net.Listen("tcp", at))
	cfg := node.Config{DataDir: testenv.ShortDir(t), Apps: []node.App{{Name: "patroni", Port: port}}}
	n, ctx := start(t, cfg), testContext(t, time.Minute)
	blocked := func() bool {
		return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return p.Code == "app-port" })
	}
	if !blocked() {
		t.Errorf("the port is taken, and the problems are %v", n.Status().Problems)
	}
	taken.Close()
	eventually(t, "the port is open", n, func() bool { return !blocked() })

	c := appEtcd(t, clientv3.Config{Endpoints: []string{at}})
	lease := must(c.Grant(ctx, 3600)).ID
	watch := c.Watch(ctx, "k", clientv3.WithRev(must(c.Put(ctx, "k", "v", clientv3.WithLease(lease))).Header.Revision+1))
	by := &http.Transport{DisableKeepAlives: true}
	for _, c := range []struct {
		route, body, want string
		headers           []string
	}{
		{"POST /v3/kv/range", `{"key": "AA==", "range_end": "AA=="}`, `"key":"aw==",`, nil},
		{"POST /v3/cluster/member/list", `{}`, `"clientURLs":["http://` + at + `"]`, nil},
		{"POST /v3/lease/keepalive", fmt.Sprintf(`{"ID": "%d"}`, lease), `"TTL":"3600"`, nil},
		{"POST /v3/maintenance/hash", `{}`, "403 ", nil},
		{"GET /version", "", `"etcdcluster":"3.7.0"`, nil},
		{"GET /health", "", `"health":"true"`, nil},
		{"GET /v1/locks", "", "200 []", nil},
		{"POST /v3/kv/put", `{"key": "eA=="}`, "421 ", []string{"Host", "evil.example:" + strconv.Itoa(port)}},
		{"POST /v3/kv/put", `{"key": "eA=="}`, "403 ", []string{"Origin", "https://evil.example"}},
	} {
		method, path, _ := strings.Cut(c.route, " ")
		if got := must(appRequestText(ctx, by, method, "http://"+at+path, c.body, c.headers...)); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", c.route, got, c.want)
		}
	}
	stream := must(by.RoundTrip(must(http.NewRequestWithContext(ctx, "POST", "http://"+at+"/v3/watch",
		strings.NewReader(`{"create_request": {"key": "eA=="}}`)))))
	defer stream.Body.Close()
	lines := bufio.NewReader(stream.Body)
	must(lines.ReadString('\n'))
	must(c.Put(ctx, "x", "y"))
	if line := must(lines.ReadString('\n')); !strings.Contains(line, `"key":"eA=="`) {
		t.Errorf("the watch in JSON delivered %s", line)
	}

	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = start(t, cfg)
	eventually(t, "the port is open again", n, func() bool { return !blocked() })
	if got := must(c.Get(ctx, "k")); got.Count != 1 {
		t.Error("the application's lease did not survive the restart")
	}
	must(c.Put(ctx, "k", "after"))
	if e := <-watch; len(e.Events) != 1 || string(e.Events[0].Kv.Value) != "after" {
		t.Errorf("the watch delivered %v, %v", e.Events, e.Err())
	}
}

// The group can use an application's sockets but not replace them. The node's own sockets stay private.
func TestAppSockets(t *testing.T) {
	t.Parallel()
	run := filepath.Join(testenv.ShortDir(t), "run")
	n := start(t, node.Config{Socket: filepath.Join(run, "peer.sock"), Apps: []node.App{{Name: "a", Group: strconv.Itoa(os.Getegid())}, {Name: "b"}}})
	right := func() bool {
		for path, want := range map[string]os.FileMode{".": 0o711, "peer.sock": 0o600, "apps": 0o711,
			"apps/a": 0o750, "apps/a/peer.sock": 0o660, "apps/a/etcd.sock": 0o660, "apps/b": 0o700, "apps/b/peer.sock": 0o600, "apps/b/etcd.sock": 0o600} {
			if fi, err := os.Stat(filepath.Join(run, path)); err != nil || fi.Mode().Perm() != want {
				return false
			}
		}
		return true
	}
	if !right() {
		t.Error("a mode is wrong")
	}
	if err := os.Rename(filepath.Join(run, "apps"), filepath.Join(run, "gone")); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the sockets are back", n, right)
	must(node.Remote{Socket: n.AppSocket("a")}.Status(testContext(t, time.Minute)))
	mounted := must(os.OpenRoot(filepath.Join(run, "apps", "a"))) // as a container has it
	defer mounted.Close()
	n.Close()
	start(t, node.Config{Socket: filepath.Join(run, "peer.sock"), Apps: []node.App{{Name: "a"}}})
	if _, err := mounted.Stat("peer.sock"); err != nil {
		t.Errorf("after a restart: %v", err)
	}
	if _, err := os.Stat(filepath.Join(run, "apps", "b")); err == nil {
		t.Error("the directory of a former application is left")
	}
}

// A restore waits for every lease of an application: nobody knows which of its keys are locks.
func TestRestoreWaitsForApps(t *testing.T) {
	t.Parallel()
	n, ctx := start(t, node.Config{DataDir: testenv.ShortDir(t), Apps: []node.App{{Name: "patroni"}}}), testContext(t, time.Minute)
	c := appEtcd(t, clientv3.Config{Endpoints: []string{"unix://" + filepath.Join(filepath.Dir(n.AppSocket("patroni")), "etcd.sock")}})
	must(c.Put(ctx, "/service/demo/config", "{}"))
	saved := must(n.SaveSnapshot(ctx))
	must(c.Put(ctx, "/service/demo/leader", "pg1", clientv3.WithLease(must(c.Grant(ctx, 1800)).ID)))
	if did := must(n.Restore(ctx, saved.Name, node.RestoreOptions{DryRun: true})); did.Wait < 30*time.Minute {
		t.Errorf("the restore would wait for %v", did.Wait)
	}
	must(n.Restore(ctx, saved.Name, node.RestoreOptions{NoWait: true}))
	if got := must(c.Get(ctx, "/service/", clientv3.WithPrefix())); got.Count != 1 {
		t.Errorf("after the restore the application has %v", got.Kvs)
	}
}

func TestAppsRefused(t *testing.T) {
	t.Parallel()
	for want, apps := range map[string][]node.App{
		`called "a/b"`:           {{Name: "a/b"}},
		`called ""`:              {{}},
		"a twice":                {{Name: "a"}, {Name: "a"}},
		"port 70000":             {{Name: "a", Port: 70000}},
		"for both a and b":       {{Name: "a", Port: 1}, {Name: "b", Port: 1, Listen: "0.0.0.0"}},
		"and no port":            {{Name: "a", Listen: "127.0.0.1"}},
		`address "localhost"`:    {{Name: "a", Port: 1, Listen: "localhost"}},
		"quota of 64 bytes":      {{Name: "a", Quota: 64}},
		"sockets are in DataDir": {{Name: "a", Group: "0"}},
	} {
		if _, err := (node.Config{Apps: apps}).Check(); !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %s", apps, err, want)
		}
	}
	cfg := node.Config{Socket: filepath.Join(testenv.ShortDir(t), "peer.sock"), Apps: []node.App{{Name: "a", Group: "no-such-group"}}}
	if err := cfg.Preflight(); !errors.Is(err, node.ErrSocket) {
		t.Errorf("an unknown group: %v", err)
	}
}
