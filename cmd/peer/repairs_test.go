//go:build unix

package main

import (
	"bytes"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// TestRepairs runs the offline repairs of docs/recovery.md as root, while the nodes run as a service user, as under
// systemd. Without root, everything runs as one user.
func TestRepairs(t *testing.T) {
	testenv.Long(t)
	page, err := os.ReadFile("../../docs/recovery.md")
	if err != nil {
		t.Fatal(err)
	}
	s := newSite(t, 2)
	n1, n2 := s.hosts[0], s.hosts[1]
	n1.start(n1.standaloneEnv...)
	n1.shell("peer wait-ready --quorum")
	n1.systemctl("restart")
	n2.systemctl("start")
	n2.shell("peer wait-ready --quorum --timeout 1m")
	n1.shell("peer kv put greeting hello")
	s.saved = filepath.Base(n1.shell("peer snapshot save"))
	n1.shell("peer kv put greeting spoilt")

	for _, step := range []struct {
		title  string
		before func()
	}{
		{"Restore a stopped cluster", func() {}},
		{"Rebuild a corrupt member", func() {}},
	} {
		_, section, found := strings.Cut(string(page), "## "+step.title+"\n")
		if !found {
			t.Fatalf("the page has no section %q", step.title)
		}
		section, _, _ = strings.Cut(section, "\n##")
		step.before()
		for _, b := range shellBlock.FindAllStringSubmatch(section, -1) {
			s.run(b[1])
		}
		for _, h := range s.hosts {
			if got := h.shell("peer kv get greeting"); got != "hello" {
				t.Errorf("after %q the greeting on %s is %q", step.title, h.name, got)
			}
			h.checkOwner(step.title)
		}
	}
}

var shellBlock = regexp.MustCompile("(?ms)^```sh\n(.*?)^```\n")

// site is a cluster on this host. Its first machine has a separate WAL directory.
type site struct {
	t        *testing.T
	peer     string // the binary, where each user can run it
	hosts    []*machine
	saved    string // the snapshot NAME
	retained string // what peer reset printed last
}

type machine struct {
	*site
	name, dir                 string // in dir are data, log and run
	standaloneEnv, clusterEnv []string
	daemon                    *exec.Cmd
}

func newSite(t *testing.T, n int) *site {
	dir := testenv.ShortDir(t)
	built, err := exec.LookPath("peer")
	if err != nil {
		t.Fatal(err)
	}
	s := &site{t: t, peer: filepath.Join(dir, "bin", "peer")}
	binary, err := os.ReadFile(built)
	secret := filepath.Join(dir, "secret")
	for _, err := range []error{err, os.Chmod(dir, 0o755), os.Mkdir(filepath.Dir(s.peer), 0o755), os.WriteFile(s.peer, binary, 0o755),
		os.WriteFile(secret, []byte(node.NewSecret()), 0o600), s.chown(secret)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	var join []string
	var bases []int
	for range n {
		base, release, err := listen.ReservePorts(3)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(release)
		bases, join = append(bases, base), append(join, "127.0.0.1:"+strconv.Itoa(base))
	}
	for i, base := range bases {
		h := &machine{site: s, name: "n" + strconv.Itoa(i+1), dir: filepath.Join(dir, strconv.Itoa(i+1))}
		for _, d := range []string{h.dir, h.data(), filepath.Join(h.dir, "log"), filepath.Join(h.dir, "run")} {
			if err := os.Mkdir(d, 0o700); err != nil {
				t.Fatal(err)
			}
			if err := s.chown(d); err != nil {
				t.Fatal(err)
			}
		}
		h.standaloneEnv = []string{"PEER_DATA_DIR=" + h.data(), "PEER_SOCKET=" + h.socket(), "PEER_NAME=" + h.name}
		if i == 0 {
			h.standaloneEnv = append(h.standaloneEnv, "PEER_WAL_DIR="+filepath.Join(h.dir, "log"))
		}
		h.clusterEnv = append([]string{"PEER_CLUSTER=repairs", "PEER_JOIN=" + strings.Join(join, ","), "PEER_BASE_PORT=" + strconv.Itoa(base),
			"PEER_SECRET_FILE=" + secret, "PEER_VOTERS=1", "PEER_START_ALONE=true"}, h.standaloneEnv...)
		s.hosts = append(s.hosts, h)
		t.Cleanup(h.kill)
	}
	return s
}

const serviceUID = 65534 // the user that the nodes run as

func (s *site) chown(path string) error {
	if os.Getuid() != 0 {
		return nil
	}
	return os.Chown(path, serviceUID, serviceUID)
}

func (m *machine) data() string   { return filepath.Join(m.dir, "data") }
func (m *machine) socket() string { return filepath.Join(m.dir, "run", "peer.sock") }

func (m *machine) start(env ...string) {
	m.t.Helper()
	cmd := exec.Command(m.peer, "run", "--log-level", "error")
	cmd.Env, cmd.Dir = append(os.Environ(), env...), "/"
	cmd.Stderr = &bytes.Buffer{}
	if os.Getuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: serviceUID, Gid: serviceUID}}
	}
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.daemon = cmd
	for end := time.Now().Add(testTimeout); ; time.Sleep(10 * time.Millisecond) { // as Type=notify does
		if c, err := net.Dial("unix", m.socket()); err == nil {
			c.Close()
			m.shell("peer wait-ready --timeout 90s")
			return
		}
		if time.Now().After(end) {
			m.t.Fatalf("%s does not listen after %v", m.name, testTimeout)
		}
	}
}

// stop sends the signal and waits for the daemon to exit.
func (m *machine) stop(sig os.Signal) {
	if m.daemon == nil {
		return
	}
	_ = m.daemon.Process.Signal(sig) // it may have exited
	_ = m.daemon.Wait()
	if output := m.daemon.Stderr.(*bytes.Buffer); m.t.Failed() && output.Len() > 0 {
		m.t.Logf("%s said:\n%s", m.name, output)
	}
	m.daemon = nil
}

func (m *machine) kill() { m.stop(os.Kill) }

func (m *machine) systemctl(verb string) {
	m.t.Helper()
	if verb == "stop" || verb == "restart" {
		m.stop(syscall.SIGTERM)
	}
	if verb != "stop" && m.daemon == nil {
		m.start(m.clusterEnv...)
	}
}

// shell runs a line as in root's login shell.
func (m *machine) shell(line string) string {
	m.t.Helper()
	cmd := exec.Command("sh", "-c", line)
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(m.peer)+":"+os.Getenv("PATH"), "PEER_SOCKET="+m.socket())
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	start := time.Now()
	if err := cmd.Run(); err != nil {
		m.t.Fatalf("on %s %q exited with %v after %v: %s", m.name, line, err, time.Since(start), &errs)
	}
	return strings.TrimSpace(out.String())
}

func (s *site) run(block string) {
	s.t.Helper()
	on := s.hosts[0]
	for line := range strings.Lines(block) {
		line = strings.TrimSpace(line)
		if at, ok := strings.CutPrefix(line, "# on n"); ok {
			i, err := strconv.Atoi(at[:1])
			if err != nil || i > len(s.hosts) {
				s.t.Fatalf("%q: which machine?", line)
			}
			on = s.hosts[i-1]
			continue
		}
		if verb, ok := strings.CutPrefix(line, "systemctl "); ok {
			on.systemctl(strings.Fields(verb)[0])
			continue
		}
		line = strings.NewReplacer("/var/lib/peer", on.data(), "kept-…", s.retained, "NAME", s.saved).Replace(line)
		if out := on.shell(line); strings.HasPrefix(line, "peer reset ") {
			s.retained = filepath.Base(out)
		}
	}
}

// checkOwner reports files that the service user could not use at the next start.
func (m *machine) checkOwner(after string) {
	m.t.Helper()
	if os.Getuid() != 0 {
		return
	}
	err := filepath.WalkDir(m.dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil // the node renames files all the time
		}
		if fi, err := e.Info(); err == nil && fi.Sys().(*syscall.Stat_t).Uid != serviceUID {
			m.t.Errorf("after %q %s belongs to root", after, path)
		}
		return nil
	})
	if err != nil {
		m.t.Error(err)
	}
}
