package files_test

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

const reachTimeout = 2 * time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), reachTimeout)
	t.Cleanup(cancel)
	return ctx
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	testenv.Eventually(t, reachTimeout, what, ok)
}

// dirWithText is a directory whose file f has that text.
func dirWithText(t *testing.T, text string) string {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "f"), []byte(text), 0o644))
	return dir
}

func readText(dir string) string {
	b, _ := os.ReadFile(filepath.Join(dir, "f"))
	return string(b)
}

func current(n *node.Node) string { return filepath.Join(n.DataDir(), "files", "x", "current") }

func put(t *testing.T, c recipes.Source, text string, opts ...recipes.PutOptions) recipes.FilesVersion {
	t.Helper()
	v, err := c.Recipes().Files("x").Put(testContext(t), dirWithText(t, text), opts...)
	must(t, err)
	return v
}

func awaitText(t *testing.T, text string, nodes ...*node.Node) {
	t.Helper()
	for _, n := range nodes {
		eventually(t, n.Status().Name+" has "+text, func() bool { return readText(current(n)) == text })
	}
}

func info(t *testing.T, n *node.Node) recipes.FilesInfo {
	t.Helper()
	var in recipes.FilesInfo
	eventually(t, "an answer", func() bool {
		var err error
		in, err = n.Files("x").Info(testContext(t))
		return err == nil
	})
	return in
}

func hasProblem(n *node.Node, code string) bool {
	return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return p.Code == code })
}

func dial(t *testing.T, n *node.Node) *recipes.Client {
	c, err := node.Dial(testContext(t), n.Socket())
	must(t, err)
	t.Cleanup(func() { c.Close(context.Background()) })
	return c
}

// follow returns the versions that a follower is given. Each call waits for the test's verdict.
func follow(t *testing.T, c recipes.Source) (next func(verdict error) recipes.FilesVersion) {
	given := make(chan recipes.FilesVersion)
	verdicts := make(chan error)
	done := make(chan struct{})
	ctx, cancel := context.WithCancel(testContext(t))
	var followErr error
	go func() {
		defer close(done)
		followErr = c.Recipes().Files("x").Follow(ctx, func(ctx context.Context, v recipes.FilesVersion) error {
			select {
			case given <- v:
				return <-verdicts
			case <-ctx.Done():
				return nil
			}
		})
	}()
	t.Cleanup(func() { cancel(); <-done })
	return func(verdict error) recipes.FilesVersion {
		t.Helper()
		select {
		case v := <-given:
			verdicts <- verdict
			return v
		case <-done:
			t.Fatalf("Follow has ended: %v", followErr)
			panic("not reached")
		}
	}
}

// The third failure of a version is a problem, until a call succeeds or Follow returns.
func TestFollowReportsFailures(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, end := range []string{"success", "new version", "return"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			n, bad := nodetest.New(t), errors.New("bad checksum")
			put(t, n, "one")
			ctx, cancel := context.WithCancel(testContext(t))
			calls, results, ended := make(chan int64), make(chan error), make(chan error)
			go func() {
				ended <- n.Files("x").Follow(ctx, func(_ context.Context, v recipes.FilesVersion) error {
					select {
					case calls <- v.Number:
						return <-results
					case <-ctx.Done():
						return ctx.Err()
					}
				})
			}()
			defer func() { cancel(); close(results); <-ended }()
			for i := range 3 {
				<-calls
				if hasProblem(n, "files-failing") {
					t.Errorf("a problem after %d failures", i)
				}
				results <- bad
			}
			eventually(t, "the problem is shown", func() bool {
				return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool {
					return p.Code == "files-failing" && strings.HasSuffix(p.What, "version 1 of the files x") && strings.HasSuffix(p.Why, bad.Error())
				})
			})
			switch end {
			case "success":
				<-calls
				results <- nil
			case "new version":
				put(t, n, "two")
				for <-calls == 1 {
					results <- bad
				}
				eventually(t, "the problem stays while the call runs", func() bool {
					return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return strings.HasPrefix(p.Do, "the files have changed") })
				})
				results <- nil
			case "return":
				cancel()
			}
			eventually(t, "the problem clears", func() bool { return !hasProblem(n, "files-failing") })
		})
	}
}

// fakeMachine writes the keys of an unreachable machine.
func fakeMachine(t *testing.T, n *node.Node, h *filekeys.Inventory) {
	t.Helper()
	_, err := n.Etcd().Put(testContext(t), filekeys.MachineKey("other"), filekeys.Encode(filekeys.Machine{V: 1, Name: "other"}))
	must(t, err)
	if h != nil {
		h.V = 1
		_, err = n.Etcd().Put(testContext(t), filekeys.InventoryKey("other", "x"), filekeys.Encode(*h))
		must(t, err)
	}
}

func record(t *testing.T, n *node.Node, key string) (r filekeys.Record) {
	t.Helper()
	got, err := n.Etcd().Get(testContext(t), key)
	must(t, err)
	if len(got.Kvs) > 0 {
		r, _ = filekeys.ReadRecord(got.Kvs[0].Value)
	}
	return r
}

// startPut begins a put, and waits until its source offers the version.
func startPut(t *testing.T, c recipes.Source, n *node.Node, text string, opts ...recipes.PutOptions) (next filekeys.Record, result <-chan error) {
	t.Helper()
	done := make(chan error, 1)
	dir := dirWithText(t, text)
	ctx := testContext(t)
	go func() { _, err := c.Recipes().Files("x").Put(ctx, dir, opts...); done <- err }()
	eventually(t, "the version travels", func() bool {
		select {
		case err := <-done:
			t.Fatalf("the put has ended without a second copy: %v", err)
		default:
		}
		got, err := n.Etcd().Get(ctx, filekeys.InventoryKey(n.Status().ID, "x"))
		next = record(t, n, filekeys.PendingKey("x"))
		return err == nil && next.Sum != "" && len(got.Kvs) > 0 && strings.Contains(string(got.Kvs[0].Value), next.Sum)
	})
	return next, done
}

func TestFilesUnused(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	ctx := testContext(t)
	if all, err := dial(t, n).AllFiles(ctx); err != nil || len(all) > 0 || info(t, n).Number != 0 {
		t.Fatal(all, err)
	}
	keys, err := n.Etcd().Get(ctx, filekeys.InventoryPrefix, clientv3.WithPrefix())
	must(t, err)
	leases, err := n.Etcd().Leases(ctx)
	must(t, err)
	if _, err := os.Stat(filepath.Join(n.DataDir(), "files")); err == nil || len(keys.Kvs) > 0 || len(leases.Leases) > 0 {
		t.Errorf("files that nobody uses have cost a directory (%v), a key or one of %d leases", err, len(leases.Leases))
	}
	plain, err := recipes.New(n.Etcd())
	must(t, err)
	defer plain.Close(ctx)
	if _, err := plain.Files("x").Put(ctx, dirWithText(t, "a")); !errors.Is(err, recipes.ErrNoNode) {
		t.Errorf("a client without a node: %v", err)
	}
}

func TestFilesFollow(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"in the process", "over the socket"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			n := nodetest.New(t, node.Config{Name: "n1"})
			c, ctx := n.Recipes(), testContext(t)
			if way == "over the socket" {
				c = dial(t, n)
			}
			f, next := c.Files("x"), follow(t, c)
			if _, err := f.Rollback(ctx); !errors.Is(err, recipes.ErrFiles) {
				t.Errorf("back from nothing: %v", err)
			}
			first := put(t, c, "one")
			if got := next(nil); got != first || first.Number != 1 || first.By != "n1" || first.Size != 3 ||
				readText(first.Dir) != "one" || info(t, n).Dir != first.Dir {
				t.Fatalf("put %+v, followed %+v", first, got)
			}
			if again := put(t, c, "one"); again != first {
				t.Errorf("the same content is %+v", again)
			}
			// While use fails, the program still reads the first version.
			for _, text := range []string{"two", "three", "four"} {
				want := put(t, c, text)
				for next(errors.New("not now")) != want {
				}
			}
			eventually(t, "the second version goes", func() bool {
				all, _ := filepath.Glob(filepath.Join(filepath.Dir(first.Dir), "[0-9a-f]*.list"))
				put(t, c, "four")
				return len(all) <= 3
			})
			if readText(first.Dir) != "one" {
				t.Fatal("a version that is in use was removed")
			}
			if v := next(nil); readText(v.Dir) != "four" {
				t.Fatalf("after an error it got %+v", v)
			}
			back, err := f.Rollback(ctx)
			must(t, err)
			if back.Number != 5 || readText(back.Dir) != "three" || next(nil) != back {
				t.Errorf("back is %+v", back)
			}
			if again, err := f.Rollback(ctx); !errors.Is(err, recipes.ErrFiles) {
				t.Fatalf("a second rollback: %+v, %v", again, err)
			}
			must(t, f.Remove(ctx))
			eventually(t, "the link goes", func() bool { return readText(current(n)) == "" })
			if all, err := c.AllFiles(ctx); err != nil || len(all) > 0 || !info(t, n).Deleted || readText(back.Dir) != "three" {
				t.Errorf("after Remove there are %v (%v), and the follower reads %q", all, err, readText(back.Dir))
			}
			if v := put(t, c, "anew"); v.Number != 7 || next(nil) != v {
				t.Errorf("after Remove: %+v", v)
			}
			if _, err := f.Put(ctx, t.TempDir()); !errors.Is(err, recipes.ErrFiles) {
				t.Errorf("an empty directory: %v", err)
			}
		})
	}
}

func TestFilesNames(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	ctx, v := testContext(t), put(t, n, "one")
	for _, name := range []string{"", "..", "a/b", "Index", "a b", "a\x00", "é", strings.Repeat("a", 64)} {
		if _, err := n.Files(name).Put(ctx, v.Dir); !errors.Is(err, recipes.ErrName) {
			t.Errorf("the name %q: %v", name, err)
		}
	}
	// Anybody may write keys. These must not lead a node out of its directory.
	bait := filepath.Join(n.DataDir(), "current")
	must(t, os.Symlink("somewhere", bait))
	for key, r := range map[string]filekeys.Record{"..": {Sum: filepath.Base(v.Dir)}, "%2E%2E": {Deleted: true}, "y": {Sum: "../x/" + filepath.Base(v.Dir)}} {
		r.V, r.Number = 1, 1
		_, err := n.Etcd().Put(ctx, filekeys.CurrentKey(key), filekeys.Encode(r))
		must(t, err)
	}
	put(t, n, "two")
	put(t, n, "three")
	keys, err := n.Etcd().Get(ctx, filekeys.InventoryPrefix, clientv3.WithPrefix())
	must(t, err)
	if all, _ := n.Recipes().AllFiles(ctx); len(all) != 1 || len(keys.Kvs) != 2 {
		t.Errorf("it lists %v, and advertises %v", all, keys.Kvs)
	}
	if to, _ := os.Readlink(bait); to != "somewhere" {
		t.Error("a link outside was changed")
	}
}

// Deleting the keys deletes no files, and a restarted node finds its local versions.
func TestFilesKeyMissing(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	ctx := testContext(t)
	former, v := put(t, n, "one"), put(t, n, "two")
	_, err := n.Etcd().Delete(ctx, filekeys.FilesPrefix, clientv3.WithPrefix())
	must(t, err)
	eventually(t, "the node has noticed", func() bool {
		got, err := n.Etcd().Get(ctx, filekeys.InventoryKey(n.Status().ID, "x"))
		return err == nil && len(got.Kvs) == 0
	})
	must(t, n.Close())
	n = nodetest.New(t, node.Config{DataDir: n.DataDir()})
	if got := follow(t, n)(nil); got != v || readText(current(n)) != "two" || readText(former.Dir) != "one" {
		t.Fatalf("it follows %+v, and has %q and %q", got, readText(current(n)), readText(former.Dir))
	}
	must(t, n.Files("x").Remove(ctx))
	eventually(t, "Remove takes the files of a former cluster", func() bool { return readText(former.Dir) == "" })
}

// The record names a version that no machine has, as after a restore with all nodes stopped.
func TestFilesGone(t *testing.T) {
	testenv.Long(t)
	n := nodetest.New(t)
	put(t, n, "one")
	_, err := n.Etcd().Put(testContext(t), filekeys.CurrentKey("x"), filekeys.Encode(filekeys.Record{V: 1, Number: 7, Sum: strings.Repeat("ab", 32)}))
	must(t, err)
	_, err = n.Etcd().Put(testContext(t), filekeys.CurrentKey("y"), filekeys.Encode(filekeys.Record{V: 1, Number: 1, Sum: strings.Repeat("cd", 32)}))
	must(t, err)
	t.Parallel() // only now: the node looks for a source for ten seconds, while the other tests run
	eventually(t, "the advice about files that this machine never had names no directory", func() bool {
		return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return strings.HasSuffix(p.Do, "peer files put y DIR") })
	})
	must(t, n.Files("y").Remove(testContext(t)))
	var gone node.Problem
	eventually(t, "the node says files-gone", func() bool {
		for _, gone = range n.Status().Problems {
			if gone.Code == "files-gone" && strings.HasSuffix(gone.What, " x") {
				return true
			}
		}
		return false
	})
	if !strings.Contains(gone.What, "version 7 of the files x") || !strings.Contains(gone.Do, "peer files put x ") ||
		!strings.Contains(gone.Do, current(n)) || readText(current(n)) != "one" {
		t.Fatalf("%+v; current says %q", gone, readText(current(n)))
	}
	v, err := n.Files("x").Put(testContext(t), current(n))
	must(t, err)
	if v.Number != 8 || readText(v.Dir) != "one" {
		t.Errorf("its advice has made %+v", v)
	}
	eventually(t, "the problem goes", func() bool { return !hasProblem(n, "files-gone") && !hasProblem(n, "files-behind") })
}

// corruptText changes a byte of a version's file, but neither its size nor its time.
func corruptText(t *testing.T, dir string) {
	entries, err := os.ReadDir(dir)
	must(t, err)
	path := filepath.Join(dir, entries[0].Name())
	info, err := os.Stat(path)
	must(t, err)
	must(t, os.Chmod(path, 0o600))
	must(t, os.WriteFile(path, []byte("0ne"), 0o600))
	must(t, errors.Join(os.Chmod(path, info.Mode()), os.Chtimes(path, time.Time{}, info.ModTime())))
}

// The only copy is found to be corrupt after a start. The advice does not publish it, and the same put repairs it.
func TestCorruptFileIsFoundAfterStart(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cfg := node.Config{DataDir: testenv.ShortDir(t)}
	n := nodetest.New(t, cfg)
	dir := put(t, n, "one").Dir
	must(t, n.Close())
	corruptText(t, dir)
	n = nodetest.New(t, cfg)
	eventually(t, "the node reports the corruption", func() bool {
		return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool {
			return p.Code == "files-gone" && strings.Contains(p.Why, "corrupt") && !strings.Contains(p.Do, "publish")
		})
	})
	if got := readText(put(t, n, "one").Dir); got != "one" {
		t.Errorf("after the put, the file has %q", got)
	}
}

func TestPutRepairsCorruptFile(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	corruptText(t, put(t, n, "one").Dir)
	if got := readText(put(t, n, "one").Dir); got != "one" {
		t.Errorf("after the second put, the file has %q", got)
	}
}

func TestPutReplacesCorruptRecord(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	ctx := testContext(t)
	put(t, n, "one")
	before := put(t, n, "two")
	_, err := n.Etcd().Put(ctx, filekeys.CurrentKey("x"), `{"v":1,"number":2;`)
	must(t, err)
	if v := put(t, n, "three"); v.Number <= before.Number || readText(current(n)) != "three" {
		t.Errorf("after version %d the put made %+v, and current says %q", before.Number, v, readText(current(n)))
	}
	_, err = n.Etcd().Put(ctx, filekeys.CurrentKey("x"), `{"v":2,"number":"five"}`)
	must(t, err)
	if _, err := n.Files("x").Put(ctx, current(n)); !errors.Is(err, filekeys.ErrRefused) {
		t.Errorf("a put over the record of a later release: %v", err)
	}
}

func TestFilesGuard(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	ctx := testContext(t)
	for i, c := range []*recipes.Client{n.Recipes(), dial(t, n)} {
		_, err := n.Etcd().Delete(ctx, filekeys.MachineKey("other"), clientv3.WithPrefix())
		must(t, err)
		held, err := c.Mutex("builder").Lock(ctx)
		must(t, err)
		text, guarded := fmt.Sprint("held ", i), recipes.PutOptions{Guard: held}
		put(t, c, text, guarded)
		fakeMachine(t, n, nil)
		next, result := startPut(t, c, n, "lost", guarded)
		// The lock is lost and the replica appears atomically, so only the final transaction can notice.
		guard := held.Guard()
		_, err = n.Etcd().Txn(ctx).Then(clientv3.OpDelete(string(guard.KeyBytes())),
			clientv3.OpPut(filekeys.InventoryKey("other", "x"), filekeys.Encode(filekeys.Inventory{V: 1, Sums: []string{next.Sum}}))).Commit()
		must(t, err)
		if err := <-result; !errors.Is(err, recipes.ErrLost) || readText(current(n)) != text || record(t, n, filekeys.CurrentKey("x")).Sum == next.Sum {
			t.Fatalf("%v; current says %q", err, readText(current(n)))
		}
		if err := c.Files("x").Remove(ctx, guarded); !errors.Is(err, recipes.ErrLost) {
			t.Errorf("Remove under a lost guard: %v", err)
		}
		eventually(t, "next goes", func() bool { return record(t, n, filekeys.PendingKey("x")).Sum == "" })
	}
}

// A version is committed only with a second replica, and only while its key "next" exists.
func TestFilesCopies(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	ctx := testContext(t)
	put(t, n, "one")
	fakeMachine(t, n, nil)
	next, result := startPut(t, n, n, "two")
	fakeMachine(t, n, &filekeys.Inventory{Errors: map[string]filekeys.FetchError{next.Sum: {Why: "no room", Put: next.Put}}})
	if err := <-result; !errors.Is(err, recipes.ErrNoRoom) || !strings.Contains(err.Error(), "other: no room") || readText(current(n)) != "one" {
		t.Fatalf("%v; current says %q", err, readText(current(n)))
	}
	if !hasProblem(n, "files-copies") {
		t.Error("the put has failed, and the node does not say why")
	}
	eventually(t, "next goes", func() bool { return record(t, n, filekeys.PendingKey("x")).Sum == "" })

	// The failure of an earlier put does not count. And if another machine is putting, this one waits.
	next, result = startPut(t, n, n, "two")
	theirs := next
	theirs.Node, theirs.Put = "other", "theirs"
	_, err := n.Etcd().Txn(ctx).Then(clientv3.OpPut(filekeys.PendingKey("x"), filekeys.Encode(theirs)),
		clientv3.OpPut(filekeys.InventoryKey("other", "x"), filekeys.Encode(filekeys.Inventory{V: 1, Sums: []string{next.Sum}}))).Commit()
	must(t, err)
	short, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	if _, err := n.Files("x").Put(short, dirWithText(t, "two")); !errors.Is(err, context.DeadlineExceeded) ||
		record(t, n, filekeys.CurrentKey("x")).Number != 1 || record(t, n, filekeys.PendingKey("x")).Put != "theirs" {
		t.Fatalf("a put out of turn: %v", err)
	}
	_, err = n.Etcd().Delete(ctx, filekeys.PendingKey("x"))
	must(t, err)
	must(t, <-result)
	awaitText(t, "two", n)
}

func TestFilesHTTP(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	client := &http.Client{Transport: web.UnixTransport(n.Socket())}
	request := func(method, path string, body io.Reader, want int) *http.Response {
		t.Helper()
		req, err := http.NewRequestWithContext(testContext(t), method, "http://localhost/v1/"+path, body)
		must(t, err)
		resp, err := client.Do(req)
		must(t, err)
		t.Cleanup(func() { resp.Body.Close() })
		if resp.StatusCode != want {
			text, _ := io.ReadAll(resp.Body)
			t.Fatalf("%s %s: %s %s", method, path, resp.Status, text)
		}
		return resp
	}
	request("GET", "files/x/tar", nil, 404)
	put(t, n, "one")
	in := tar.NewReader(request("GET", "files/x/tar", nil, 200).Body)
	if h, err := in.Next(); err != nil || h.Name != "f" {
		t.Fatal(h, err)
	}
	archive := func() io.Reader { return request("GET", "files/x/tar", nil, 200).Body }
	var held struct{ Hold string }
	for lines := json.NewDecoder(request("POST", "locks/builder", nil, 200).Body); held.Hold == ""; {
		must(t, lines.Decode(&held))
	}
	request("PUT", "files/y?hold="+held.Hold, archive(), 200)
	request("DELETE", "holds/"+held.Hold, nil, 204)
	request("DELETE", "files/y?hold="+held.Hold, nil, 410)
	for _, bad := range []string{"..%2F..%2Fx", "y?hodl=1", "y?copies=", "y?guard=x", "y?hold=1;"} {
		request("PUT", "files/"+bad, strings.NewReader(""), 400)
	}
	if got := readText(filepath.Join(n.DataDir(), "files/y/current")); got != "one" {
		t.Errorf("y says %q", got)
	}
	for _, path := range []string{"/v1/files", "/v1/files/x", "/v1/files/x/tar", "/v1/files/x/current"} {
		w := httptest.NewRecorder()
		n.Handler(node.HandlerOptions{Write: true, Hold: true, Hosts: []string{"example.com"}}).ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		if w.Code != http.StatusNotFound {
			t.Errorf("a mounted handler answers %s with %d", path, w.Code)
		}
	}
	metrics, err := client.Get("http://localhost/metrics")
	must(t, err)
	if text, _ := io.ReadAll(metrics.Body); !strings.Contains(string(text), `quorate_files_version{name="x"} 1`) {
		t.Error("the metrics lack the version")
	}
}

func TestFilesDirLocked(t *testing.T) {
	t.Parallel()
	cfg := node.Config{Files: node.FilesConfig{Dir: filepath.Join(t.TempDir(), "files")}}
	n := nodetest.New(t, cfg)
	if v := put(t, n, "one"); !strings.HasPrefix(v.Dir, cfg.Files.Dir) {
		t.Errorf("the files are in %s", v.Dir)
	}
	second, err := node.Start(testContext(t), cfg)
	if err == nil {
		second.Close()
	}
	if !errors.Is(err, node.ErrInUse) {
		t.Errorf("a second node on the directory: %v", err)
	}
}

// A follower does not get a version with a file that was truncated while the node was down.
func TestTruncatedFilesAreWithheld(t *testing.T) {
	cfg := node.Config{DataDir: filepath.Join(t.TempDir(), "data")}
	n, err := node.Start(testContext(t), cfg)
	must(t, err)
	cut := put(t, n, "one")
	must(t, n.Close())
	all, _ := filepath.Glob(filepath.Join(cut.Dir, "*"))
	must(t, errors.Join(os.Chmod(all[0], 0o600), os.Truncate(all[0], 1)))
	n, err = node.Start(testContext(t), cfg)
	must(t, err)
	t.Cleanup(func() { n.Close() })
	next := follow(t, n)
	if dir := info(t, n).Dir; dir != "" {
		t.Errorf("the node offers %s, which says %q", dir, readText(dir))
	}
	put(t, n, "two")
	if v := next(nil); readText(v.Dir) != "two" {
		t.Errorf("the follower gets version %d", v.Number)
	}
}
