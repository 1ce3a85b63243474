package node_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/nodetest"
)

var acceptOutage = node.LockMaintenanceOptions{AcceptOutage: true}

func lockMaintenance(t *testing.T, n *node.Node, opts ...node.LockMaintenanceOptions) {
	t.Helper()
	if err := n.LockMaintenance(testContext(t, time.Minute), opts...); err != nil {
		t.Fatal(err)
	}
	awaitMaintenance(t, n, n.Status().ID)
}

func unlockMaintenance(t *testing.T, n *node.Node, want bool, opts ...node.UnlockMaintenanceOptions) {
	t.Helper()
	if released, err := n.UnlockMaintenance(testContext(t, time.Minute), opts...); released != want || err != nil {
		t.Fatalf("released is %v, want %v: %v", released, want, err)
	}
}

// awaitMaintenance waits until the status of n shows that holder; "" means none.
func awaitMaintenance(t *testing.T, n *node.Node, id string) {
	t.Helper()
	eventually(t, "the maintenance lock has the holder "+id, n, func() bool {
		l := n.Status().Maintenance
		return (l == nil && id == "") || (l != nil && l.ID == id)
	})
}

// wantLockWaits checks that n does not get the lock, and gives that reason.
func wantLockWaits(t *testing.T, n *node.Node, o node.LockMaintenanceOptions, reason string) {
	t.Helper()
	ctx, cancel := context.WithCancel(testContext(t, time.Minute))
	defer cancel()
	o.Progress = func(got string) {
		if strings.Contains(got, reason) {
			cancel()
		}
	}
	if err := n.LockMaintenance(ctx, o); !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), reason) {
		t.Fatalf("got %v, want a wait because %s", err, reason)
	}
}

func TestMaintenanceOneHolder(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	holder := c.Node(0).Status().ID
	lockMaintenance(t, c.Node(0), node.LockMaintenanceOptions{Reason: "update"})
	first := *c.Node(0).Status().Maintenance
	awaitMaintenance(t, c.Node(1), holder)
	wantLockWaits(t, c.Node(1), acceptOutage, "n1 holds the maintenance lock")
	eventually(t, "the lock makes n2 unsafe to stop", c.Node(1), func() bool {
		err := c.Node(1).SafeToStop(t.Context())
		return err != nil && strings.Contains(err.Error(), "n1 holds the maintenance lock")
	})
	unlockMaintenance(t, c.Node(1), false)

	// The holder checks again, and keeps the lock, even through a crash.
	c.Stop(2)
	wantLockWaits(t, c.Node(0), acceptOutage, "n3 is missing")
	c.Restart(2)
	lockMaintenance(t, c.Node(0))
	c.Kill(0)
	wantLockWaits(t, c.Node(2), acceptOutage, "n1 holds the maintenance lock")
	awaitMaintenance(t, c.Restart(0), holder)
	if got := *c.Node(0).Status().Maintenance; got != first {
		t.Errorf("the lock was %v, and is %v", first, got)
	}
	unlockMaintenance(t, c.Node(0), true)

	// A holder that does not return needs Force.
	lockMaintenance(t, c.Node(1))
	c.Kill(1)
	unlockMaintenance(t, c.Node(2), true, node.UnlockMaintenanceOptions{Force: true})
	wantLockWaits(t, c.Node(2), acceptOutage, "n2 is missing")
	awaitMaintenance(t, c.Node(0), "")
}

// A machine with a new disk releases its lock only when it votes again. Meanwhile the others wait, and accept no outage.
func TestMaintenanceNewDisk(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	lockMaintenance(t, c.Node(0))
	c.Wipe(0)
	n := c.Restart(0)
	unlockMaintenance(t, n, true)
	if role := roles(n)["n1"]; role != "voter" {
		t.Errorf("it released the lock as a %q", role)
	}
	lockMaintenance(t, c.Node(1))
}

// A proxy node is on no list while it reboots. A voter with its name must not take that for its own new disk.
func TestMaintenanceSharedName(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := clusterWithProxies(t, 0)
	proxy := c.Node(c.Add(node.Config{Name: "n1"}))
	eventually(t, "it is a proxy node", proxy, func() bool { return proxy.Status().ServedBy != "" })
	holder := proxy.Status().ID
	lockMaintenance(t, proxy)
	c.Stop(4)
	eventually(t, "the holder is not listed", c.Node(0), func() bool { return len(c.Node(0).Status().Members) == 4 })
	wantLockWaits(t, c.Node(0), acceptOutage, "n1 holds the maintenance lock")
	unlockMaintenance(t, c.Node(0), false)
	awaitMaintenance(t, c.Restart(4), holder)
	unlockMaintenance(t, c.Node(4), true)

	// A learner is not settled while a voter is out, but must release the lock.
	lockMaintenance(t, c.Node(3))
	c.Stop(3)
	c.Stop(2)
	unlockMaintenance(t, c.Restart(3), true)
}

func TestMaintenancePair(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c, voter, learner := voterAndLearner(t)
	if code := refusalCode(c.Node(voter).LockMaintenance(testContext(t, time.Minute))); code != "maintenance-outage" {
		t.Errorf("the voter: %s", code)
	}
	lockMaintenance(t, c.Node(learner))
	unlockMaintenance(t, c.Node(learner), true)
	c.Stop(learner)
	wantLockWaits(t, c.Node(voter), acceptOutage, "is missing, unhealthy or not up to date")
	c.Restart(learner)
	lockMaintenance(t, c.Node(voter), acceptOutage)
	awaitMaintenance(t, c.Node(learner), c.Node(voter).Status().ID)

	c.Kill(voter)
	mustTakeOver(t, c.Node(learner), c.Config(voter).Name)
	awaitMaintenance(t, c.Node(learner), "")
	lockMaintenance(t, c.Node(learner), acceptOutage)
}

func TestMaintenanceSingle(t *testing.T) {
	t.Parallel()
	ctx := testContext(t, time.Minute)
	n := start(t, node.Config{Name: "box1", DataDir: testenv.ShortDir(t)})
	files := t.TempDir()
	write(t, filepath.Join(files, "index.html"))
	must(n.Files("site").Put(ctx, files))
	if code := refusalCode(node.Remote{Socket: n.Socket()}.LockMaintenance(ctx)); code != "maintenance-outage" {
		t.Errorf("without AcceptOutage: %s", code)
	}
	lockMaintenance(t, n, node.LockMaintenanceOptions{AcceptOutage: true, Reason: "<b>tulip</b>"})
	page := string(must(io.ReadAll(request(t, n, http.MethodGet, "/").Body)))
	if !strings.Contains(page, "<bdi>box1</bdi> has held the maintenance lock since") || !strings.Contains(page, "&lt;b&gt;tulip") {
		t.Errorf("the page does not show the lock:\n%s", page)
	}
	var report bytes.Buffer
	if err := n.Report(ctx, &report); err != nil {
		t.Fatal(err)
	}
	for name, text := range unpack(t, report.Bytes()) {
		if strings.Contains(text, "tulip") {
			t.Errorf("the report has the reason in %s", name)
		}
	}
	if _, err := n.UnlockMaintenance(ctx, node.UnlockMaintenanceOptions{Force: true, AfterBoot: true}); !errors.Is(err, node.ErrMembers) {
		t.Errorf("Force with AfterBoot: %v", err)
	}
	unlockMaintenance(t, n, true)
	unlockMaintenance(t, n, false)
	if got := changesIn(must(n.Journal(ctx))); got != "changed|box1|maintenance lock\nchanged|box1|maintenance unlock\n" {
		t.Errorf("the journal has\n%s", got)
	}
	n.Close()
	if err := n.LockMaintenance(ctx); !errors.Is(err, node.ErrClosed) {
		t.Errorf("on a closed node: %v", err)
	}
}

func TestMaintenanceMatchReason(t *testing.T) {
	t.Parallel()
	ctx, n := testContext(t, time.Minute), start(t, node.Config{})
	remote, own := node.Remote{Socket: n.Socket()}, node.LockMaintenanceOptions{AcceptOutage: true, Reason: "acme", MatchReason: true}
	lockMaintenance(t, n, node.LockMaintenanceOptions{AcceptOutage: true, Reason: "new kernel"})
	wantLockWaits(t, n, own, `for another reason: "new kernel"`)
	if released, err := remote.UnlockMaintenance(ctx, node.UnlockMaintenanceOptions{Reason: "acme"}); released || err != nil {
		t.Fatalf("another updater's lock: released is %v: %v", released, err)
	}
	unlockMaintenance(t, n, true)
	for range 2 {
		if err := remote.LockMaintenance(ctx, own); err != nil {
			t.Fatal(err)
		}
	}
	unlockMaintenance(t, n, true, node.UnlockMaintenanceOptions{Reason: "acme"})
}

// A node without these routes is named as older.
func TestMaintenanceMatchReasonOnOlderNode(t *testing.T) {
	t.Parallel()
	ctx, remote := testContext(t, time.Minute), node.Remote{Socket: filepath.Join(testenv.ShortDir(t), "s")}
	mux := http.NewServeMux()
	for _, path := range []string{"/v1/status", "/v1/maintenance/lock", "/v1/maintenance/unlock"} {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"version": 1, "phase": "running"}`) })
	}
	older := &http.Server{Handler: mux}
	go older.Serve(must(net.Listen("unix", remote.Socket)))
	defer older.Close()
	_, err := remote.UnlockMaintenance(ctx, node.UnlockMaintenanceOptions{Reason: "acme"})
	for _, err := range []error{err, remote.LockMaintenance(ctx, node.LockMaintenanceOptions{MatchReason: true})} {
		if err == nil || !strings.Contains(err.Error(), "runs an older version") {
			t.Errorf("got %v", err)
		}
	}
}

// The next machine learns before it gets the lock that it cannot count on the last holder.
func TestMaintenanceUnlockPublishesUnfitness(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	holder := c.Node(0)
	lockMaintenance(t, holder)
	dir := datadir.Dir{Path: holder.DataDir()}.Member()
	if err := os.Rename(dir, dir+".moved"); err != nil {
		t.Fatal(err)
	}
	defer os.Rename(dir+".moved", dir)
	eventually(t, "the holder misses its data", holder, func() bool {
		return slices.ContainsFunc(holder.Status().Problems, func(p node.Problem) bool { return p.Code == "data-gone" })
	})
	unlockMaintenance(t, holder, true)
	wantLockWaits(t, c.Node(1), node.LockMaintenanceOptions{}, "n1 is unhealthy")
}

// A restore that replaces the data voids the lock, and does not bring back that of its snapshot.
func TestMaintenanceRestore(t *testing.T) {
	t.Parallel()
	ctx := testContext(t, time.Minute)
	n := start(t, node.Config{DataDir: testenv.ShortDir(t)})
	lockMaintenance(t, n, acceptOutage)
	must(n.Restore(ctx, must(n.SaveSnapshot(ctx)).Name, node.RestoreOptions{NoWait: true}))
	awaitMaintenance(t, n, "")
	unlockMaintenance(t, n, false)
}

func TestMaintenanceWaitsForNode(t *testing.T) {
	t.Parallel()
	ctx := testContext(t, time.Minute)
	cfg := node.Config{DataDir: testenv.ShortDir(t)}
	n := start(t, cfg)
	remote := node.Remote{Socket: n.Socket()}
	var running bool
	stop := func() { n.Close(); running = false }
	restart := func(string) {
		if !running {
			n, running = start(t, cfg), true
		}
	}
	stop()
	if err := remote.LockMaintenance(ctx, node.LockMaintenanceOptions{AcceptOutage: true, Progress: restart}); err != nil {
		t.Fatal(err)
	}
	stop()
	if released, err := remote.UnlockMaintenance(ctx, node.UnlockMaintenanceOptions{Progress: restart}); !released {
		t.Errorf("not released: %v", err)
	}
}

func TestMaintenanceRefused(t *testing.T) {
	t.Parallel()
	ctx := testContext(t, time.Minute)
	client := start(t, clientOf(clusterConfigs(t, 3)[0]))
	_, err := client.UnlockMaintenance(ctx, node.UnlockMaintenanceOptions{Force: true})
	if lock, unlock := refusalCode(client.LockMaintenance(ctx)), refusalCode(err); lock != "node-client" || unlock != lock {
		t.Errorf("a client node: %s, %s", lock, unlock)
	}

	n := start(t, node.Config{Apps: []node.App{{Name: "app"}}})
	lockMaintenance(t, n, acceptOutage)
	app := node.Remote{Socket: n.AppSocket("app")}
	if _, err := app.UnlockMaintenance(ctx, node.UnlockMaintenanceOptions{Force: true}); refusalCode(err) != "app-only" {
		t.Errorf("an application's socket: %v", err)
	}
	if l := must(app.Status(ctx)).Maintenance; l != nil {
		t.Errorf("an application sees %v", l)
	}
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/v1/maintenance/unlock", strings.NewReader(`{"force": true}`))
	r.Header.Set("Content-Type", "application/json")
	n.Handler(node.HandlerOptions{Write: true, Hold: true, Operate: true, Hosts: []string{r.Host}}).ServeHTTP(w, r)
	if w.Code != http.StatusNotFound && w.Code != http.StatusMethodNotAllowed {
		t.Errorf("a mounted handler: %d %s", w.Code, w.Body)
	}
	unlockMaintenance(t, n, true)
}
