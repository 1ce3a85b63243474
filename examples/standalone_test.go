//go:build full

package examples_test

import (
	"bytes"
	"fmt"
	"io"
	"mime/multipart"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/quorate/quorate/examples/internal/site"
	"github.com/quorate/quorate/internal/listen"
)

// testWithoutQuorum checks that one-shot commands, such as an enqueue, report failure without quorum, even if the
// caller interrupts them.
func testWithoutQuorum(t *testing.T, s *site.Site) {
	for _, args := range [][]string{{"batch", "add", "eve"}, {"config-center", "300"}, {"push-console", "Dinner"}, {"workqueue", "page4"}} {
		t.Run(args[0], func(t *testing.T) {
			t.Parallel()
			cmd := s.Command(0, args[0], args[1:]...)
			var out bytes.Buffer
			cmd.Stdout, cmd.Stderr = &out, &out
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second) // so that it is likely to wait for the cluster by then
			cmd.Process.Signal(syscall.SIGTERM)
			if err := cmd.Wait(); err == nil {
				t.Errorf("%q ended as if it had worked: %s", args, &out)
			}
		})
	}
}

// service checks that three embedded nodes form a cluster, and that the housekeeping fails over.
func service(t *testing.T, s *site.Site) func(*testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(s.Run(t, 0, "peer", "secret", "new")), 0o600); err != nil {
		t.Fatal(err)
	}
	port, release, err := listen.ReservePorts(9)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	join := fmt.Sprintf("127.0.0.1:%d,127.0.0.1:%d,127.0.0.1:%d", port, port+3, port+6)
	var all []*site.Program
	for i := range 3 {
		p := s.Start(i, "service", "-listen", "localhost:0", "-join", join, "-port", fmt.Sprint(port+3*i), "-data", fmt.Sprint("service", i), "-secret", secret)
		defer p.Stop()
		all = append(all, p)
	}
	const does = "this machine does the housekeeping"
	site.Eventually(t, func() bool { return len(sortedMatches(all, does)) == 1 }, all...)
	i := slices.IndexFunc(all, func(p *site.Program) bool { return len(p.Matches(does)) > 0 })
	all[i].Stop()
	site.Eventually(t, func() bool { return len(sortedMatches(all, does)) == 2 }, all...)
	r, err := http.Get(all[(i+1)%3].Matches("open (http://.*)\n")[0])
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if text, err := io.ReadAll(r.Body); err != nil || !strings.Contains(string(text), "does the housekeeping") {
		t.Errorf("%s: %s, %v", r.Status, text, err)
	}
	return nil
}

func hello(t *testing.T, s *site.Site) func(*testing.T) {
	if out := s.Run(t, 0, "hello"); !strings.HasSuffix(out, "I hold the lock\n") {
		t.Errorf("it said %s", out)
	}
	return nil
}

// squares checks that the README's leader gets the results of its jobs.
func squares(t *testing.T, s *site.Site) func(*testing.T) {
	p := s.Start(0, "squares")
	defer p.Stop()
	site.Eventually(t, func() bool { return len(p.Matches("2 squared is 4")) > 0 }, p)
	return nil
}

// migrate checks that the schema is migrated.
func migrate(t *testing.T, s *site.Site) func(*testing.T) {
	if out := s.Run(t, 0, "migrate"); !strings.Contains(out, "the schema has version 3") {
		t.Errorf("it said %s", out)
	}
	return nil
}

// discovery checks that a killed replica fails no call and is soon deregistered, and that a stopping replica
// deregisters before it drains.
func discovery(t *testing.T, s *site.Site) func(*testing.T) {
	out := s.Run(t, 0, "discovery") // has a node and replicas of its own
	before, after, _ := strings.Cut(out, "killing eve\n")
	if !strings.Contains(before, "(3 registered)") || strings.Contains(after, "eve") || !strings.HasSuffix(after, "(2 registered)\n") {
		t.Errorf("it went:\n%s", out)
	}

	own := "127.0.0.2" // other machines could not reach the loopback that is the default
	if l, err := net.Listen("tcp", own+":0"); err != nil {
		own = "127.0.0.1"
	} else {
		l.Close()
	}
	ann := s.Start(0, "discovery", "-replica", "ann", "-listen", own+":0")
	ann.WaitFor(t, "ann serves at .*\n")
	addr := strings.TrimSpace(s.Run(t, 2, "peer", "registry", "resolve", "greeter"))
	if !strings.HasPrefix(addr, own+":") {
		t.Errorf("it is registered at %s", addr)
	}
	guest, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer guest.Close()
	if _, err := io.ReadFull(guest, make([]byte, 9)); err != nil { // it is being served now
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { defer close(ended); ann.Stop() }()
	site.Eventually(t, func() bool {
		return strings.Contains(s.Run(t, 2, "peer", "registry", "show", "greeter"), "greeter: 0 registered")
	}, ann)
	guest.Close()
	<-ended
	return nil
}

// adminPage checks that restoring a backup brings back deleted data.
func adminPage(t *testing.T, s *site.Site) func(*testing.T) {
	program := s.Start(0, "admin-page", "-listen", "localhost:0", "acme")
	program.WaitFor(t, "open http://.*\n")
	server := program.Matches("open (http://.*)\n")[0]
	kv := func(args ...string) string {
		return s.Run(t, 0, "peer", append([]string{"kv", "--socket", "acme/peer.sock"}, args...)...)
	}
	get := func(r *http.Response, err error) (int, string) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		b, err := io.ReadAll(r.Body)
		if err != nil {
			t.Fatal(err)
		}
		return r.StatusCode, string(b)
	}
	restore := func(backup string) (int, string) {
		var form bytes.Buffer
		w := multipart.NewWriter(&form)
		file, err := w.CreateFormFile("backup", "acme.backup")
		if err != nil {
			t.Fatal(err)
		}
		io.WriteString(file, backup)
		w.Close()
		return get(http.Post(server+"/restore", w.FormDataContentType(), &form))
	}

	kv("put", "greeting", "hello")
	code, backup := get(http.Get(server + "/backup"))
	if code != http.StatusOK {
		t.Fatalf("backup: %d %s", code, backup)
	}
	kv("del", "greeting")
	if code, why := restore(backup[:len(backup)/2]); code != http.StatusConflict || !strings.Contains(why, "not a backup") {
		t.Errorf("half a backup: %d %s", code, why)
	}
	if code, page := restore(backup); code != http.StatusOK || !strings.Contains(page, "The backup is restored") {
		t.Errorf("restore: %d %s", code, page)
	}
	if v := kv("get", "greeting"); v != "hello\n" {
		t.Errorf("after the restore: %q", v)
	}
	if code, why := get(http.PostForm(server+"/remove", map[string][]string{"id": {"nobody"}})); code != http.StatusConflict ||
		!strings.Contains(why, "not in a cluster") {
		t.Errorf("remove nobody: %d %s", code, why)
	}
	return nil
}

// mountedCLI checks that peer's commands work under the product's name.
func mountedCLI(t *testing.T, s *site.Site) func(*testing.T) {
	testscript.Run(t, testscript.Params{
		Dir:                 "mounted-cli/testdata",
		RequireExplicitExec: true,
		Cmds:                map[string]func(*testscript.TestScript, bool, []string){"waitfor": waitfor},
		Setup: func(e *testscript.Env) error {
			dir, err := os.MkdirTemp("", "q") // a socket's path has at most 107 bytes
			if err != nil {
				return err
			}
			e.Defer(func() { os.RemoveAll(dir) })
			e.Setenv("Q", dir)
			e.Setenv("PEER_SOCKET", dir+"/n/peer.sock")
			e.Setenv("PATH", dir+string(filepath.ListSeparator)+e.Getenv("PATH"))
			acme := "#!/bin/sh\nexec " + s.Command(0, "mounted-cli").Path + " \"$@\"\n"
			return os.WriteFile(filepath.Join(dir, "acme"), []byte(acme), 0o700)
		},
	})
	return nil
}

// waitfor FILE REGEXP waits until the file has a match.
func waitfor(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) != 2 || neg {
		ts.Fatalf("usage: waitfor FILE REGEXP")
	}
	re := regexp.MustCompile("(?m)" + args[1])
	var text []byte
	for end := time.Now().Add(90 * time.Second); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		text, _ = os.ReadFile(ts.MkAbs(args[0]))
		if re.Match(text) {
			return
		}
	}
	ts.Fatalf("%s has no match for %s:\n%s", args[0], args[1], text)
}
